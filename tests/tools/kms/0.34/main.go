// A KMS v2 plugin for tests: kms SOCKET
//
// The server is that of Kubernetes. The key service is a mock, with a key that is lost when the process ends.
package main

import (
	"context"
	"crypto/aes"
	"crypto/cipher"
	"crypto/rand"
	"fmt"
	"log"
	"os"
	"time"

	"k8s.io/kms/pkg/service"
)

// Version is set by the linker.
var Version string

type mock struct{ key cipher.AEAD }

func (m mock) Encrypt(_ context.Context, _ string, data []byte) (*service.EncryptResponse, error) {
	return &service.EncryptResponse{Ciphertext: m.key.Seal(nil, nil, data, nil), KeyID: "1"}, nil
}

func (m mock) Decrypt(_ context.Context, _ string, request *service.DecryptRequest) ([]byte, error) {
	return m.key.Open(nil, nil, request.Ciphertext, nil)
}

func (mock) Status(context.Context) (*service.StatusResponse, error) {
	return &service.StatusResponse{Version: "v2", Healthz: "ok", KeyID: "1"}, nil
}

func main() {
	if os.Args[1] == "--version" {
		fmt.Println("kms", Version)
		return
	}
	block, err := aes.NewCipher([]byte(rand.Text()[:16]))
	if err != nil {
		log.Fatal(err)
	}
	key, err := cipher.NewGCMWithRandomNonce(block)
	if err != nil {
		log.Fatal(err)
	}
	log.Fatal(service.NewGRPCService(os.Args[1], time.Minute, mock{key}).ListenAndServe())
}
