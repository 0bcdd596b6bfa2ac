package agent

import (
	"errors"
	"log/slog"
	"os"
	"sync"
)

// Login is what a DSN says about authentication.
type Login struct {
	// Account names the user and the servers that Password is for. It is only used to detect a change of
	// user or servers.
	Account  string
	Password string
}

// Password is the password for an agent's next connection. Another program may rotate the password in the DSN's file,
// so the DSN is read again for each connection. A Password is safe for concurrent use.
type Password struct {
	read func() (Login, error) // nil if the DSN cannot be read again
	log  *slog.Logger

	mu      sync.Mutex
	login   Login
	trouble string // the latest problem that was logged
}

// A password is used only for the user and the servers that its DSN names. The agent does not switch to another account
// either, because on PostgreSQL only the role that prepared a transaction can commit it.
var errOtherAccount = errors.New("the DSN now names another user or server: restart the agent to use it")

// WatchPassword returns a Password whose initial login is first. The function read parses the DSN again, and its errors
// must not contain the password. log may be nil.
func (c *Connection) WatchPassword(first Login, read func() (Login, error), log *slog.Logger) *Password {
	if log == nil {
		log = slog.New(slog.DiscardHandler)
	}
	if info, err := os.Stat(c.DSNFile); err == nil && !info.Mode().IsRegular() {
		read = nil // reading a pipe again would block
	}
	p := &Password{read: read, log: log.With("file", c.DSNFile), login: first}
	c.reloads.watch("the password", p.reload)
	return p
}

// Fresh returns the password that the DSN has now. If the DSN is unusable, it returns the last good password.
func (p *Password) Fresh() string {
	_ = p.reload() // logs its error
	p.mu.Lock()
	defer p.mu.Unlock()
	return p.login.Password
}

func (p *Password) reload() error {
	p.mu.Lock()
	defer p.mu.Unlock()
	if p.read == nil {
		return nil
	}
	login, err := p.read()
	if err == nil && login.Account != p.login.Account {
		err = errOtherAccount
	}
	if err != nil {
		if err.Error() != p.trouble {
			p.log.Warn("cannot reload the password; keeping the previous one", "error", err)
		}
		p.trouble = err.Error()
		return err
	}
	if login != p.login {
		p.log.Info("the password has changed; new connections use it")
	}
	p.login, p.trouble = login, ""
	return nil
}

// Redact hides the latest password in the text of err.
func (p *Password) Redact(err error) error {
	p.mu.Lock()
	defer p.mu.Unlock()
	return Redact(err, p.login.Password)
}

// WatchURL is WatchPassword for a DSN that is a URL.
func (c *Connection) WatchURL(first *URL, parse func() (*URL, error), log *slog.Logger) *Password {
	return c.WatchPassword(first.login(), func() (Login, error) {
		u, err := parse()
		if err != nil {
			return Login{}, err
		}
		return u.login(), nil
	}, log)
}

// login returns the URL's Login. A user name without a password is treated as a token.
func (u *URL) login() Login {
	if u.Password == "" {
		return Login{Account: u.String(), Password: u.User}
	}
	return Login{Account: u.User + "@" + u.String(), Password: u.Password}
}
