package main

import (
	"encoding/json/jsontext"
	"errors"
	"fmt"
	"strings"
	"time"

	"github.com/assent-tx/assent/internal/node/server/rest"
	"github.com/assent-tx/assent/internal/protocol/localcommit"
)

// operationFlags specify the operations of a submission or a step.
type operationFlags struct {
	Op          []string      `sep:"none" placeholder:"SERVICE=JSON" help:"An operation and its payload, or an action as SERVICE/ACTION=JSON; repeatable."`
	AfterCommit []string      `sep:"none" placeholder:"SERVICE/ACTION=JSON" help:"An action to run after the commit, even if it has an undo; repeatable."`
	Delay       time.Duration `placeholder:"D" help:"How long after the commit the --after-commit actions run."`
	Order       []string      `sep:"none" placeholder:"SERVICE=KEY" help:"Order key for the service's actions, which must run after the commit; SERVICE/ACTION=KEY for one of them; repeatable. Actions with the same service and key are delivered in commit order."`
}

// afterCommit is the API's "when" value for an action that runs after the commit.
const afterCommit = "after_commit"

// operations returns the operations of --op, followed by those of --after-commit.
func (f *operationFlags) operations() ([]rest.OperationBody, error) {
	if f.Delay != 0 && len(f.AfterCommit) == 0 {
		return nil, errors.New("--delay without --after-commit: specify the action to delay")
	}
	var list []rest.OperationBody
	for _, text := range f.Op {
		o, ok := parseOperation(text)
		if !ok {
			return nil, fmt.Errorf(`--op %s: expected SERVICE=JSON or SERVICE/ACTION=JSON, in quotes: --op bank-a='{"amount":30}'`, text)
		}
		list = append(list, o)
	}
	for _, text := range f.AfterCommit {
		o, err := parseAction("--after-commit", text)
		if err != nil {
			return nil, err
		}
		o.When, o.Delay = afterCommit, rest.NonZero(f.Delay)
		list = append(list, o)
	}
	for _, text := range f.Order {
		if err := setOrder(list, text); err != nil {
			return nil, fmt.Errorf("--order %s: %w", text, err)
		}
	}
	return list, nil
}

// setOrder gives an order key to every action that text names.
func setOrder(list []rest.OperationBody, text string) error {
	name, key, _ := strings.Cut(text, "=")
	if name == "" || key == "" {
		return errors.New("expected SERVICE=KEY or SERVICE/ACTION=KEY")
	}
	found := false
	for i := range list {
		o := &list[i]
		if o.Action == "" || name != o.Service && name != target(o.Service, o.Action) {
			continue
		}
		if o.Order != nil && *o.Order != key {
			return fmt.Errorf("%s already has the order key %q; to give operations of one action different keys, write the request as a file",
				target(o.Service, o.Action), *o.Order)
		}
		o.Order, found = &key, true
	}
	if !found {
		return fmt.Errorf("no --op or --after-commit names an action of %q", name)
	}
	return nil
}

func parseOperation(text string) (o rest.OperationBody, ok bool) {
	name, payload, _ := strings.Cut(text, "=")
	service, action, slash := strings.Cut(name, "/")
	o = rest.OperationBody{Service: service, Action: action, Payload: jsontext.Value(payload)}
	return o, o.Payload.IsValid() && slash == (action != "")
}

func parseAction(flag, text string) (rest.OperationBody, error) {
	o, ok := parseOperation(text)
	if !ok || o.Action == "" {
		return o, fmt.Errorf(`%s %s: expected SERVICE/ACTION=JSON, in quotes: %[1]s shop/order='{"id":7}'`, flag, text)
	}
	return o, nil
}

// target formats a service or an action in the syntax of the flags: SERVICE or SERVICE/ACTION.
func target(service, action string) string {
	if action == "" || localcommit.IsCheck(action) { // the user has not named that action
		return service
	}
	return service + "/" + action
}
