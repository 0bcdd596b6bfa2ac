//go:build integration

package plainsql

import (
	"crypto/sha256"
	"fmt"
	"maps"
	"testing"

	"github.com/assent-tx/assent/assenttest"
)

// form is how an agent gets a case's statements.
type form int

const (
	asClientSQL form = iota
	asUnjoinedSQL
	asOwnBranch
	asStatements
	asReserve
	asConfirm
	asRehearsedConfirm
	asCancel
	asGive // this form and the next only fire a trigger, so all cases share one operation
	asHold
)

// start starts an agent that can run the cases. An impatient agent has short timeouts.
func (f form) start(t *testing.T, db *database, cases []*sqlCase, impatient bool) *instance {
	var flags []string
	if impatient {
		flags = db.shortTimeouts
	}
	switch f {
	case asClientSQL:
		return db.startAgent(t, nil, flags...)
	case asUnjoinedSQL:
		return db.startAgent(t, nil, append([]string{"--no-multi-statements"}, flags...)...)
	case asOwnBranch:
		// A database is bound to one coordinator, and only this form has a real one.
		db, coordinator := db.newDatabase(t), assenttest.Start(t)
		coordinator.StartAgent(service, db.dsn)
		return &instance{db: db, coordinator: coordinator, stop: func() {}}
	}
	return db.startAgent(t, f.operationsFile(cases), flags...)
}

const (
	giveOperation     = "restock"
	holdOperation     = "buy"
	refusingOperation = "refuse"
	// An operation that follows this one in a branch, with the same key, is rehearsed first.
	precedingOperation = "precede"
)

func (f form) operationsFile(cases []*sqlCase) object {
	const nothing = "UPDATE account SET n = 0 WHERE id = 0"
	file := object{}
	if f != asStatements {
		refuses := []object{{"sql": nothing, "expect": object{"rows": 1}}}
		file[refusingOperation] = declared(object{"reserve": refuses, "confirm": []object{}, "cancel": []object{}}, nil)
		file[precedingOperation] = declared(object{"confirm": []object{{"sql": nothing}}, "rehearse": false}, nil)
	}
	switch f {
	case asGive:
		file[giveOperation] = object{"give": "item.stock", "by": "id", "acknowledge": []string{"run_script"}}
	case asHold:
		file[holdOperation] = object{"take": "item.stock", "by": "id", "acknowledge": []string{"run_script"}, "hold": "1h"}
	default:
		for _, c := range cases {
			file[c.operationName()] = f.operation(c)
		}
	}
	return file
}

func (f form) operation(c *sqlCase) object {
	statements, params := c.statements(), object{}
	var names []string
	for i, arg := range c.args {
		names = append(names, argumentName(i))
		params[argumentName(i)] = typeOf(arg)
	}
	if names != nil {
		statements[len(statements)-1]["args"] = names
	}
	return declared(map[form]object{
		asStatements:       {"statements": statements},
		asReserve:          {"reserve": statements, "confirm": []object{}, "cancel": []object{}},
		asConfirm:          {"confirm": statements, "rehearse": false},
		asRehearsedConfirm: {"confirm": statements, "rehearse": true},
		asCancel:           {"reserve": []object{}, "confirm": []object{}, "cancel": statements, "rehearse": false},
	}[f], params)
}

// declared adds the parameters and the lock of a hand-written operation.
func declared(operation, params object) object {
	all := object{"key": "integer", "padding": object{"type": "string", "default": ""}}
	maps.Copy(all, params)
	operation["params"], operation["locks"] = all, []string{"key/{key}"}
	return operation
}

func (c *sqlCase) operationName() string {
	return fmt.Sprintf("case_%.6x", sha256.Sum256([]byte(c.name)))
}

func argumentName(i int) string { return fmt.Sprint("arg", i) }

func typeOf(arg any) string {
	switch arg.(type) {
	case int:
		return "integer"
	case []int:
		return "integer[]"
	}
	return "string"
}
