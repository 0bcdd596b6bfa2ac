// Package app reads input in every way that the rule Inputs rejects, and in those that it accepts.
package app

import (
	"crypto/tls"
	"crypto/x509"
	"flag"
	"net/http"
	system "os"
	"time"

	"github.com/alecthomas/kong"
	"go.yaml.in/yaml/v4"

	"github.com/assent-tx/assent/internal/config"
	"github.com/assent-tx/assent/internal/text/input"
)

var level = system.Getenv("LEVEL") // want "Getenv"

func raw(r *http.Request, pool *x509.CertPool) {
	text, _ := system.ReadFile("f")        // want "input.ReadFile"
	yaml.NewDecoder(nil).Decode(&text)     // want "yamlfile.Parse"
	time.ParseDuration(input.Value(level)) // want "input.Duration"
	tls.LoadX509KeyPair("cert", "key")     // want "input.KeyPair"
	pool.AppendCertsFromPEM(text)          // want "input.AddAuthorities"
	flag.Parse()                           // want "config.Flags"
	kong.New(nil)                          // want "config.Flags"
	r.ParseForm()                          // want "input.Form"
	_ = r.FormValue("a")                   // want "input.Form"
	_ = r.URL.Query().Get("a")             // want "input.Form"
	_ = system.LookupEnv                   // want "LookupEnv"
}

func routed(r *http.Request) {
	input.Duration(system.Getenv("WAIT"))
	kong.New(nil, config.Flags())
	r.ParseForm()
	r.PostForm, _ = input.Form(r.PostForm), input.Form(r.URL.Query())
}

func exempt() { system.ReadFile("own") }
