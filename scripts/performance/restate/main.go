// Command restate serves the saga that the experiment "restate" runs on Restate. It is a module of its own, so that
// Assent's users do not depend on Restate's SDK.
//
//	restate LISTEN_ADDRESS STEP_URL
package main

import (
	"bytes"
	"context"
	"encoding/json"
	"fmt"
	"io"
	"log/slog"
	"net/http"
	"os"

	restate "github.com/restatedev/sdk-go"
	"github.com/restatedev/sdk-go/server"
)

// maxIdleConnections exceeds the number of clients, so that no step opens a connection.
const maxIdleConnections = 1024

type saga struct {
	client  *http.Client
	stepURL string
}

// run makes two durable calls, one after the other. Neither fails, so a compensation would never run.
func (s saga) run(ctx restate.Context, payment json.RawMessage) (string, error) {
	for range 2 {
		if err := restate.RunVoid(ctx, func(ctx restate.RunContext) error { return s.step(ctx, payment) }); err != nil {
			return "", err
		}
	}
	return "committed", nil
}

func (s saga) step(ctx context.Context, payment []byte) error {
	request, err := http.NewRequestWithContext(ctx, http.MethodPost, s.stepURL, bytes.NewReader(payment))
	if err != nil {
		return err
	}
	request.Header.Set("Content-Type", "application/json")
	response, err := s.client.Do(request)
	if err != nil {
		return err
	}
	defer response.Body.Close()
	if response.StatusCode != http.StatusOK {
		return fmt.Errorf("the step has status %d", response.StatusCode)
	}
	_, err = io.Copy(io.Discard, response.Body)
	return err
}

func main() {
	if len(os.Args) != 3 {
		fmt.Fprintln(os.Stderr, "usage: restate LISTEN_ADDRESS STEP_URL")
		os.Exit(2)
	}
	s := saga{&http.Client{Transport: &http.Transport{MaxIdleConnsPerHost: maxIdleConnections}}, os.Args[2]}
	service := restate.NewService("saga").Handler("run", restate.NewServiceHandler(s.run))
	if err := server.NewRestate().WithLogger(slog.DiscardHandler, true).Bind(service).Start(context.Background(), os.Args[1]); err != nil {
		fmt.Fprintln(os.Stderr, "restate:", err)
		os.Exit(1)
	}
}
