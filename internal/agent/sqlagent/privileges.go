package sqlagent

import (
	"context"
	"errors"
	"time"

	"github.com/assent-tx/assent/participant"
)

// An instance that gets no calls would not notice a revoked privilege until a failover. So it checks its derived statements
// regularly. The result is only reported: the operation stays enabled, and works as soon as the privilege is back.

const minPrivilegeInterval = 15 * time.Second

// WatchPrivileges sets the check of the role's privileges for a derived statement. It must be called before Start.
func (c *Catalog) WatchPrivileges(check CheckFunc) {
	if c != nil {
		c.checkPrivileges = check
	}
}

func (c *Catalog) followPrivileges(ctx context.Context) {
	for pause := minPrivilegeInterval; ; {
		select {
		case <-ctx.Done():
			return
		case <-time.After(pause):
		}
		began := time.Now()
		c.findDenied(ctx)
		pause = max(minPrivilegeInterval, derivePause*time.Since(began))
	}
}

// findDenied keeps the previous result if a check is inconclusive.
func (c *Catalog) findDenied(ctx context.Context) {
	ctx, cancel := context.WithTimeout(ctx, checkTimeout)
	defer cancel()
	denied := map[string]string{}
	for name, t := range c.versions.Load().current { // order does not matter: the result is a map
		if !t.isDerived() || t.isOutdated() {
			continue
		}
		for _, s := range t.allStatements {
			if err := s.check(ctx, name, c.checkPrivileges); errors.Is(err, ErrUnchecked) {
				return
			} else if err != nil {
				denied[name] = participant.No(err.Error()).Error() // No truncates the text to the limit of a reason
				break
			}
		}
	}
	c.denied.Store(&denied)
}
