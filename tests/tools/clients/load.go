package main

// Loads for the benchmark of the data path.

import (
	"bufio"
	"context"
	"crypto/rand"
	"crypto/tls"
	"encoding/base64"
	"encoding/json"
	"fmt"
	"io"
	"log"
	"os"
	"slices"
	"strings"
	"sync"
	"time"

	"k8s.io/apimachinery/pkg/types"
	"k8s.io/client-go/rest"
)

const (
	// The number of requests that a load sends at the same time.
	parallel       = 16
	configMapsPath = core + "configmaps"
	warmUp         = 2 * time.Second
	objectKiB      = 32
	// The pause between two clients that connect for only a second, as kubectl does.
	visitInterval = 100 * time.Millisecond
)

// inParallel calls work with each number below count, and returns when all calls have ended.
func inParallel(count int, work func(number int)) {
	var workers sync.WaitGroup
	for first := range parallel {
		workers.Go(func() {
			for number := first; number < count; number += parallel {
				work(number)
			}
		})
	}
	workers.Wait()
}

func report(result any) {
	if err := json.NewEncoder(os.Stdout).Encode(result); err != nil {
		log.Fatal(err)
	}
}

// randomData returns the field of a ConfigMap with this many KiB of text.
func randomData(kibibytes int) string {
	data := make([]byte, kibibytes*768)
	rand.Read(data)
	return fmt.Sprintf(`"data":{"value":%q}`, base64.StdEncoding.EncodeToString(data))
}

// measureWrites patches ConfigMaps of 1 KiB as fast as the server answers, and reports the rate and the 99th percentile in seconds.
func measureWrites(config *rest.Config, duration time.Duration) {
	client := connect(config)
	durations := make([][]time.Duration, parallel)
	begin := time.Now().Add(warmUp)
	inParallel(parallel, func(number int) {
		name := fmt.Sprint("load-", number)
		create(client, configMapsPath, name, "")
		for time.Since(begin) < duration {
			sent := time.Now()
			patch := []byte("{" + randomData(1) + "}")
			if _, err := send(client.Patch(types.MergePatchType).AbsPath(configMapsPath, name).Body(patch), writeLimit); err != nil {
				log.Fatal(err)
			}
			if sent.After(begin) {
				durations[number] = append(durations[number], time.Since(sent))
			}
		}
	})
	all := slices.Concat(durations...)
	slices.Sort(all)
	report(map[string]float64{"per_second": float64(len(all)) / duration.Seconds(), "p99": all[len(all)*99/100].Seconds()})
}

// fill creates this many MiB of ConfigMaps.
func fill(config *rest.Config, mebibytes int) {
	client := connect(config)
	inParallel(mebibytes*1024/objectKiB, func(number int) {
		body := fmt.Appendf(nil, `{"metadata":{"name":"fill-%d"},%s}`, number, randomData(objectKiB))
		if _, err := send(client.Post().AbsPath(configMapsPath).Body(body), time.Minute); err != nil {
			log.Fatal(err)
		}
	})
}

// holdWatches opens idle watches, each on a connection of its own, and prints "ready". After a line on the standard input, it waits up
// to a minute for them to end. It reports how many have ended, and the seconds from that line to the last end.
func holdWatches(config *rest.Config, count int) {
	ends := make(chan time.Time, count)
	inParallel(count, func(int) {
		watch := connect(config).Get().AbsPath(configMapsPath).Param("watch", "true").Param("fieldSelector", "metadata.name=none")
		events, err := watch.Stream(context.Background())
		if err != nil {
			log.Fatal(err)
		}
		go func() {
			// The end counts, whatever its reason.
			_, _ = io.Copy(io.Discard, events)
			ends <- time.Now()
		}()
	})
	go visit(config)
	fmt.Println("ready")
	if !bufio.NewScanner(os.Stdin).Scan() {
		return
	}
	if len(ends) != 0 {
		log.Fatalf("%d watches have ended early", len(ends))
	}
	begin := time.Now()
	poll(func() bool { return len(ends) == count || time.Minute < time.Since(begin) })
	ended, last := len(ends), time.Duration(0)
	for range ended {
		last = max(last, (<-ends).Sub(begin))
	}
	report(map[string]any{"ended": ended, "last": last.Seconds()})
}

// visit opens short connections, so that the load balancer's list of clients changes all the time.
func visit(config *rest.Config) {
	settings, err := rest.TLSConfigFor(config)
	if err != nil {
		log.Fatal(err)
	}
	for range time.Tick(visitInterval) {
		go func() {
			if connection, err := tls.Dial("tcp", strings.TrimPrefix(config.Host, "https://"), settings); err == nil {
				time.Sleep(time.Second)
				connection.Close()
			}
		}()
	}
}
