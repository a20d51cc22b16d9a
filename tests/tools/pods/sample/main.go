// A stand-in for the image agnhost, as far as examples/cluster and its tests use it.
//
//	sample netexec                     answers with the name of its pod on port 8080
//	sample webhook CERTIFICATE KEY     an admission webhook on port 8443 that denies everything
package main

import (
	"encoding/json"
	"fmt"
	"log"
	"net/http"
	"os"
)

func deny(w http.ResponseWriter, r *http.Request) {
	var review struct{ Request struct{ UID string } }
	if err := json.NewDecoder(r.Body).Decode(&review); err != nil {
		http.Error(w, err.Error(), http.StatusBadRequest)
		return
	}
	w.Header().Set("Content-Type", "application/json")
	fmt.Fprintf(w, `{"apiVersion":"admission.k8s.io/v1","kind":"AdmissionReview",
		"response":{"uid":%q,"allowed":false,"status":{"message":"denied by a pod"}}}`, review.Request.UID)
}

func main() {
	if len(os.Args) == 4 && os.Args[1] == "webhook" {
		log.Fatal(http.ListenAndServeTLS(":8443", os.Args[2], os.Args[3], http.HandlerFunc(deny)))
	}
	log.Print("Started HTTP server on port 8080")
	log.Fatal(http.ListenAndServe(":8080", http.HandlerFunc(func(w http.ResponseWriter, _ *http.Request) {
		fmt.Fprint(w, os.Getenv("HOSTNAME"))
	})))
}
