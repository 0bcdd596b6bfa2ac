package postgres

import (
	"errors"
	"fmt"
	"regexp"
	"strconv"
	"strings"
	"sync"

	"github.com/jackc/pgx/v5"

	"github.com/assent-tx/assent/internal/agent/sqlagent"
	"github.com/assent-tx/assent/internal/sdk/agentlink"
)

// How a JSON array is sent depends on its parameter's type, which only the server knows. Asking costs a round trip, so the
// agent remembers the response. That is certain if the statement casts the parameter, as in $1::int[]. Otherwise it is a guess,
// which a migration or another search path can make wrong. The executor verifies a guess after the statement has run.

// listTypes remembers the parameters of the statements that have had a list. It is safe for concurrent use.
type listTypes struct {
	mu     sync.RWMutex
	byText map[string][]parameter // nil for a statement with a wrong guess, which is always described
}

type parameter struct {
	form    listForm
	builtIn bool // the form of any other type can change
	cast    bool
}

var (
	errMustDescribe = errors.New("the type of a list's parameter is not known")
	errWrongGuess   = fmt.Errorf("%w: the type of a list's parameter has changed", agentlink.ErrRunAgain)
)

// bind returns a statement's arguments, or errMustDescribe. If it has guessed, it also returns the parameters to verify.
func (l *listTypes) bind(s *sqlagent.Statement, mayGuess bool) (args [][]byte, guessed []parameter, err error) {
	args, err = encodeArguments(s, func(i int) (listForm, error) {
		known, _ := l.lookUp(s.SQL)
		if i >= len(known) || !known[i].builtIn || !known[i].cast && !mayGuess {
			return asJSON, errMustDescribe
		}
		if !known[i].cast {
			guessed = known
		}
		return known[i].form, nil
	})
	if err != nil {
		return nil, nil, err
	}
	return args, guessed, nil
}

// mayTakeArray reports whether a list of the statement was last known to need another form than JSON.
func (l *listTypes) mayTakeArray(s *sqlagent.Statement) bool {
	known, found := l.lookUp(s.SQL)
	for i, raw := range s.Args {
		if found && isList(raw) && (i >= len(known) || known[i].form != asJSON) {
			return true
		}
	}
	return false
}

func (l *listTypes) lookUp(text string) (known []parameter, found bool) {
	l.mu.RLock()
	defer l.mu.RUnlock()
	known, found = l.byText[text]
	return known, found
}

// learn takes the parameters that the server has described, and notes which of them the statement casts.
func (l *listTypes) learn(text string, parameters []parameter) {
	if known, found := l.lookUp(text); found && known == nil || len(text) > maxTextBytes {
		return
	}
	for i := range parameters {
		parameters[i].cast = true
	}
	for _, use := range placeholderAndCast.FindAllStringSubmatch(code(text), -1) {
		if n, _ := strconv.Atoi(use[1]); n >= 1 && n <= len(parameters) && use[2] == "" {
			parameters[n-1].cast = false
		}
	}
	l.store(text, parameters)
}

var placeholderAndCast = regexp.MustCompile(`\$([0-9]+)(\s*::)?`)

// verify returns errWrongGuess unless the types that the server has described have the forms that bind has guessed.
func (l *listTypes) verify(conn *pgx.Conn, s *sqlagent.Statement, guessed []parameter, kinds []uint32) error {
	for i, kind := range kinds[:min(len(kinds), len(s.Args))] {
		if form, ok := formOfBuiltIn(conn, kind); isList(s.Args[i]) && (!ok || form != guessed[i].form) {
			l.store(s.SQL, nil)
			return errWrongGuess
		}
	}
	return nil
}

func (l *listTypes) store(text string, parameters []parameter) {
	l.mu.Lock()
	defer l.mu.Unlock()
	if l.byText == nil || len(l.byText) >= maxTexts { // probably statements with inline values; start over
		l.byText = map[string][]parameter{}
	}
	l.byText[strings.Clone(text)] = parameters
}
