// Dex as an OIDC issuer for tests: dex ADDRESS CERTIFICATE KEY
//
// It is the server of Dex with its storage in memory and its connector for tests, which logs every caller in as a member of the
// group "authors". Dex's own command needs an etcd client that does not build with today's gRPC.
package main

import (
	"context"
	"fmt"
	"log"
	"net/http"
	"os"

	"github.com/dexidp/dex/server"
	"github.com/dexidp/dex/storage"
	"github.com/dexidp/dex/storage/memory"
	"github.com/dexidp/dex/version"
	"github.com/prometheus/client_golang/prometheus"
	"github.com/sirupsen/logrus"
)

func main() {
	if len(os.Args) != 4 {
		fmt.Println("dex", version.Version)
		return
	}
	address, logger := os.Args[1], logrus.New()
	issuer := "https://" + address
	client := storage.Client{ID: "kubernetes", Secret: "secret", RedirectURIs: []string{issuer + "/done"}}
	store := storage.WithStaticClients(memory.New(logger), []storage.Client{client})
	store = storage.WithStaticConnectors(store, []storage.Connector{{ID: "mock", Type: "mockCallback", Name: "mock"}})
	writePages()
	handler, err := server.NewServer(context.Background(), server.Config{
		Issuer: issuer, Storage: store, SkipApprovalScreen: true, Logger: logger, PrometheusRegistry: prometheus.NewRegistry(),
	})
	check(err)
	check(http.ListenAndServeTLS(address, os.Args[2], os.Args[3], handler))
}

// Dex needs its pages in the working directory. No test shows one.
func writePages() {
	for _, directory := range []string{"static", "templates", "themes/coreos"} {
		check(os.MkdirAll("web/"+directory, 0o755))
	}
	for _, page := range []string{"approval", "login", "password", "oob", "error"} {
		check(os.WriteFile("web/templates/"+page+".html", []byte("{{.}}"), 0o644))
	}
}

func check(err error) {
	if err != nil {
		log.Fatal(err)
	}
}
