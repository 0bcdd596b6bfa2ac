//go:build deploy && linux

package kubernetes_test

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"path/filepath"
	"sync"
	"sync/atomic"
	"time"

	"github.com/assent-tx/assent"
	"github.com/assent-tx/assent/internal/test/support/testkit"
)

const (
	endpoint = "https://assent" + domain + ":7070"
	balance  = 1_000_000
)

// banks maps each bank to the amount that a transfer adds to its first account.
var banks = map[string]int64{"bank-a": -1, "bank-b": 1}

// load is a set of clients that transfer money through the cluster's Service.
type load struct {
	*operator
	client    *assent.Client
	committed atomic.Int64
	ending    atomic.Bool
	clients   sync.WaitGroup
}

func startLoad(o *operator) *load {
	for bank := range banks {
		host := o.Host(bank, bank+".test")
		o.run(fmt.Sprintf("umask 077; assent secure cert secure --service %[1]s=%[2]s; assent service key %[1]s --signing-keys secure/pods/signing.keys > %[1]s.key", bank, host.Address))
		host.Start(o.shell(fmt.Sprintf("exec assent ledger --name %[1]s --listen %[2]s:7081 --coordinator %[3]s --balance %[4]d --service-key-file %[1]s.key "+
			"--tls-cert secure/services/%[1]s.pem --tls-key secure/services/%[1]s.key", bank, host.Address, endpoint, balance)))
		o.Await(bank, func() error {
			_, err := host.Run(o.shell("assent service get " + bank + " --url " + endpoint))
			return err
		})
	}
	client, err := assent.New(assent.Config{
		Endpoints:   []string{endpoint},
		Credentials: assent.Credentials{TokenFile: filepath.Join(o.dir, "secure/admin.token"), CAFile: filepath.Join(o.dir, "secure/ca.pem")},
	})
	testkit.NoError(o.t, err)
	l := &load{operator: o, client: client}
	o.t.Cleanup(func() {
		l.clients.Wait()
		client.Close()
	})
	for range 2 {
		l.clients.Go(func() {
			for !l.ending.Load() {
				if err := l.transfer(); err != nil {
					o.t.Error("a transfer:", err)
					return
				}
				l.committed.Add(1)
			}
		})
	}
	return l
}

func (l *load) transfer() error {
	ctx, cancel := context.WithTimeout(l.t.Context(), 2*time.Minute)
	defer cancel()
	s := assent.Submission{ID: assent.NewID(), Timeout: 2 * time.Minute}
	for bank, amount := range banks {
		s.Operations = append(s.Operations, assent.Operation{
			Service: bank, Payload: map[string]any{"transfer": s.ID, "account": 1, "amount": amount}, Locks: []assent.Lock{assent.Exclusive("accounts/1")},
		})
	}
	_, err := l.client.Submit(ctx, s)
	return err
}

func (l *load) goesOn() {
	l.t.Helper()
	goal := l.committed.Load() + 10
	l.Await("ten more transfers", func() error {
		if l.committed.Load() < goal {
			return errors.New("too few were committed")
		}
		return nil
	})
}

// audit stops the load and checks that the banks applied each transfer exactly once.
func (l *load) audit() {
	l.ending.Store(true)
	l.clients.Wait()
	for bank, amount := range banks {
		l.Await("the books of "+bank, func() error {
			answer, err := prober.Get("https://" + bank + ".test:7081/accounts/1")
			testkit.NoError(l.t, err)
			defer answer.Body.Close()
			var account struct{ Balance int64 }
			testkit.NoError(l.t, json.NewDecoder(answer.Body).Decode(&account))
			if want := balance + amount*l.committed.Load(); account.Balance != want {
				return fmt.Errorf("the balance is %d, want %d", account.Balance, want)
			}
			return nil
		})
	}
	l.t.Log(l.committed.Load(), "transfers")
}
