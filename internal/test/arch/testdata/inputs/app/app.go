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
	"go.yaml.in/yaml/v3"

	"github.com/assent-tx/assent/internal/config"
	"github.com/assent-tx/assent/internal/typed"
)

var level = system.Getenv("LEVEL") // want "Getenv"

func raw(r *http.Request, pool *x509.CertPool) {
	text, _ := system.ReadFile("f")        // want "typed.ReadFile"
	yaml.NewDecoder(nil).Decode(&text)     // want "yamlfile.Parse"
	time.ParseDuration(typed.Value(level)) // want "typed.Duration"
	tls.LoadX509KeyPair("cert", "key")     // want "typed.KeyPair"
	pool.AppendCertsFromPEM(text)          // want "typed.AddAuthorities"
	flag.Parse()                           // want "config.Flags"
	kong.New(nil)                          // want "config.Flags"
	r.ParseForm()                          // want "typed.Form"
	_ = r.FormValue("a")                   // want "typed.Form"
	_ = r.URL.Query().Get("a")             // want "typed.Form"
	_ = system.LookupEnv                   // want "LookupEnv"
}

func routed(r *http.Request) {
	typed.Duration(system.Getenv("WAIT"))
	kong.New(nil, config.Flags())
	r.ParseForm()
	r.PostForm, _ = typed.Form(r.PostForm), typed.Form(r.URL.Query())
}

func exempt() { system.ReadFile("own") }
