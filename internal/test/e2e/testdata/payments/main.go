// Command payments is the rest of the program whose external action docs/guides/sagas.md shows. Its arguments are the
// provider's URL and a directory for the database.
package main

import (
	"context"
	"database/sql"
	"errors"
	"fmt"
	"io"
	"log"
	"net"
	"net/http"
	"os"
	"path/filepath"

	_ "modernc.org/sqlite"

	"github.com/assent-tx/assent/participant"
)

var (
	provider        = providerClient{url: os.Args[1]}
	ErrCardDeclined = errors.New("the card was declined")
)

type providerClient struct{ url string }

func (p providerClient) Charge(ctx context.Context, key, card string, cents int) (id string, err error) {
	return p.post(ctx, key, fmt.Sprintf("/charge/%s/%d", card, cents))
}

func (p providerClient) Refund(ctx context.Context, key, id string, cents int) error {
	_, err := p.post(ctx, key, fmt.Sprintf("/refund/%s/%d", id, cents))
	return err
}

func (p providerClient) post(ctx context.Context, key, path string) (string, error) {
	request, err := http.NewRequestWithContext(ctx, http.MethodPost, p.url+path, nil)
	if err != nil {
		return "", err
	}
	request.Header.Set("Idempotency-Key", key)
	response, err := http.DefaultClient.Do(request)
	if err != nil {
		return "", err
	}
	defer response.Body.Close()
	switch response.StatusCode {
	case http.StatusOK:
		body, err := io.ReadAll(response.Body)
		return string(body), err
	case http.StatusPaymentRequired:
		return "", ErrCardDeclined
	default:
		return "", errors.New(response.Status)
	}
}

func main() { log.Fatal(serve(context.Background())) }

func serve(ctx context.Context) error {
	db, err := sql.Open("sqlite", filepath.Join(os.Args[2], "pay.db")+"?_pragma=journal_mode(WAL)&_pragma=busy_timeout(5000)")
	if err != nil {
		return err
	}
	p, err := participant.New(ctx, participant.Config{Service: "pay", DB: db, Dialect: participant.SQLite(), ExternalActions: externalActions})
	if err != nil {
		return err
	}
	listener, err := net.Listen("tcp", "127.0.0.1:0")
	if err != nil {
		return err
	}
	return p.Serve(ctx, listener, participant.ServeConfig{OnRegistered: func() { fmt.Println("registered") }})
}
