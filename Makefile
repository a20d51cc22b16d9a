# Entry points for development. The logic is in scripts/, where each script can be read and run on its own.
SHELL := bash
.DEFAULT_GOAL := help
.PHONY: help install test ci check lab soak demo undemo demo-plugin docs fuzz bench dist clean

help:
	@sed -n 's/^## //p' Makefile

## make install      Build the provider and install it where Terraform and OpenTofu find it
##                     AGENTS='amd64 arm64'  build the agent for hosts of both architectures
install:
	@scripts/install

## make test         Run the lints, the unit tests, each main resource with its real server, and the demo
##                     KUBERNETES=newest     use the newest Kubernetes, even if it has to be compiled
test:
	@scripts/stages setup fmt shell deny build doctest tests demo
	@echo 'make ci adds: simulations and fault injection, more scenarios and OpenTofu, the Go suites, the advisories,'
	@echo 'the static agent, and the lab with the story, which begins with the last release. It needs root.'

## make ci           Run make test, and then all other checks of a merge (needs root)
ci: test
	@scripts/stages setup-all advisories build-all parts agents release tfplugindocs go-plugin providers supplies ci-tests lab simulations

## make check        Run the quick checks: formatting, lints and unit tests
check:
	@scripts/stages setup fmt fast

## make lab          Run the tests on systemd-nspawn hosts on this machine (needs root)
lab:
	@scripts/stages setup-all build agents release lab

## make soak         Run the long tests, such as killing the provider after every step (needs root)
##                     PART=lab-etcd         run one part of .config/soak-parts.txt; all of them take many hours
##                     SLICE=HEAD            run the 15 minutes of it that CI runs for a commit
soak:
ifdef SLICE
	@scripts/stages setup-all build agents && scripts/soak-slice '$(SLICE)'
else
	@parts=$$(scripts/soak parts $(PART)) && scripts/stages setup-all build agents $$(printf 'soak-%s ' $$parts)
endif

## make demo         Create, break, repair, restore and destroy a control plane on this machine
##                     ENGINE=tofu           use OpenTofu instead of Terraform
##                     KEEP=1                leave the control plane running
##                     POD=1                 finish with a cluster that runs a pod (needs root)
demo:
	@scripts/demo

## make undemo       Stop and remove a demo that was kept with KEEP=1 or was killed
undemo:
	@scripts/undemo

## make demo-plugin  Demonstrate the plugin library with a test provider
demo-plugin:
	@scripts/demo-plugin

## make docs         Regenerate the reference pages in docs/ and the tables in the module's README
docs:
	@UPDATE=1 scripts/cargo test --test docs

## make fuzz         Run every fuzz target
##                     FUZZ_SECONDS=60       time per target
fuzz:
	@scripts/fuzz

## make bench        Run the benchmarks and write docs/benchmarks.md
bench:
	@scripts/bench

## make dist         Build the release files for Linux on this machine's architecture in target/dist
dist:
	@scripts/dist

## make clean        Remove the build output; downloaded tools stay in the cache
clean:
	@cargo clean
