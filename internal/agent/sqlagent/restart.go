package sqlagent

import (
	"context"
	"errors"
	"fmt"
	"maps"
	"slices"
)

// CheckRestart returns the error of a statement that would make Start fail now. Unlike Start, it creates no table. It
// skips an operation that cannot be checked, so that a locked table does not hide a mistake in another operation.
func (c *Catalog) CheckRestart(ctx context.Context, check CheckFunc) error {
	if c == nil {
		return nil
	}
	file := c.versions.Load().current.handWritten()
	for _, name := range slices.Sorted(maps.Keys(file)) {
		t := file[name]
		err := t.checkStatements(ctx, name, check)
		if err == nil || errors.Is(err, ErrUnchecked) {
			continue
		}
		if slices.ContainsFunc(c.facts.missingFor(ctx, c.dialect, file), t.mentions) { // Start would create the table
			continue
		}
		return fmt.Errorf("--operations %s: %w", c.path, err)
	}
	return nil
}
