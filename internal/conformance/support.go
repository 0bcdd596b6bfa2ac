package conformance

import (
	"bytes"
	"context"
	"crypto/rand"
	"encoding/binary"
	"encoding/hex"
	"encoding/json"
	"log/slog"
	"maps"
	"math/big"
	"net"
	"net/http"
	"slices"
	"time"

	"github.com/assent-tx/assent/internal/protocol/backoff"
)

// NewID returns a UUIDv7 with the given time.
func NewID(at time.Time) string {
	var b [16]byte
	_, _ = rand.Read(b[:]) // never returns an error
	ms := uint64(at.UnixMilli())
	binary.BigEndian.PutUint32(b[0:], uint32(ms>>16))
	binary.BigEndian.PutUint16(b[4:], uint16(ms))
	b[6] = 0x70 | b[6]&0x0f
	b[8] = 0x80 | b[8]&0x3f
	x := hex.EncodeToString(b[:])
	return x[:8] + "-" + x[8:12] + "-" + x[12:16] + "-" + x[16:20] + "-" + x[20:]
}

// Serve serves h on a free loopback port until stop is called.
func Serve(ctx context.Context, h http.Handler) (url string, stop func(), err error) {
	l, err := (&net.ListenConfig{}).Listen(ctx, "tcp", "127.0.0.1:0")
	if err != nil {
		return "", nil, err
	}
	url, stop = ServeOn(l, h)
	return url, stop, nil
}

// ServeOn serves h on l until stop is called, which closes l.
func ServeOn(l net.Listener, h http.Handler) (url string, stop func()) {
	server := &http.Server{Handler: h, ReadHeaderTimeout: time.Minute, ErrorLog: slog.NewLogLogger(slog.DiscardHandler, slog.LevelWarn)}
	stopped := make(chan struct{})
	go func() {
		defer close(stopped)
		_ = server.Serve(l) // returns when it is closed
	}()
	return "http://" + l.Addr().String(), func() {
		_ = server.Close()
		<-stopped
	}
}

// Poll calls done, with a growing backoff, until it returns true or the timeout has passed. It returns the last
// result of done.
func Poll(timeout time.Duration, done func() bool) bool {
	deadline := time.Now().Add(timeout)
	policy := backoff.Of(4*time.Millisecond, 200*time.Millisecond)
	for delay := policy.First; !done(); delay = policy.Next(delay) {
		if time.Now().After(deadline) {
			return false
		}
		time.Sleep(delay)
	}
	return true
}

// SameJSON reports whether two texts are the same JSON value. Numbers are compared exactly, however they are spelled.
func SameJSON(a, b []byte) bool {
	decode := func(text []byte) (value any, ok bool) {
		d := json.NewDecoder(bytes.NewReader(text))
		d.UseNumber()
		err := d.Decode(&value)
		return value, err == nil
	}
	x, ok1 := decode(a)
	y, ok2 := decode(b)
	return ok1 && ok2 && sameValue(x, y)
}

func sameValue(a, b any) bool {
	switch a := a.(type) {
	case map[string]any:
		b, ok := b.(map[string]any)
		return ok && maps.EqualFunc(a, b, sameValue)
	case []any:
		b, ok := b.([]any)
		return ok && slices.EqualFunc(a, b, sameValue)
	case json.Number:
		b, _ := b.(json.Number)
		x, ok1 := new(big.Rat).SetString(a.String())
		y, ok2 := new(big.Rat).SetString(b.String())
		return ok1 && ok2 && x.Cmp(y) == 0
	}
	return a == b
}
