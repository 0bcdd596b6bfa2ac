package main

import (
	"errors"
	"fmt"
	"io/fs"
	"log/slog"
	"net/http"

	"github.com/assent-tx/assent/internal/config"
	"github.com/assent-tx/assent/internal/node/rm/remote"
	"github.com/assent-tx/assent/internal/text/input"
)

const maxCredentialBytes = 32 << 10

// actionCredentials loads the credentials given by --credential. Each file is checked for changes on every
// call that uses it.
func actionCredentials(c *config.Serve, files *watchedFiles) (map[string]remote.Credential, error) {
	given, err := c.Credentials()
	if err != nil {
		return nil, err
	}
	credentials := make(map[string]remote.Credential, len(given))
	for _, g := range given {
		flag := "--credential " + g.Name
		log := files.log.With("flag", flag)
		// A missing key stops only the actions that need it, not the node.
		header, err := input.RenewDespite(remote.ErrNoKey, func() (http.Header, error) { return readHeaders(g.File, log) }, func(err error) {
			log.Warn("cannot read a credential file; calls use its last valid content, and are not sent if there was none", "error", err)
		}, g.File)
		if err != nil {
			return nil, fmt.Errorf("%s: %w", flag, err)
		}
		files.watch(flag, header.Trouble)
		files.watchMode(flag, g.File)
		credentials[g.Name] = remote.Credential{Origin: g.Origin, Header: header.Fresh}
	}
	return credentials, nil
}

// readHeaders reads a credential file. Its errors omit the file name, because the user may have passed
// the secret itself by mistake.
func readHeaders(file string, log *slog.Logger) (http.Header, error) {
	text, err := input.ReadFile(file, maxCredentialBytes)
	switch {
	case errors.Is(err, fs.ErrNotExist):
		return nil, errors.New("the file named after = does not exist")
	case errors.Is(err, fs.ErrPermission):
		return nil, errors.New("no permission to read its file")
	case err != nil:
		return nil, fmt.Errorf("its file is not a header file of at most %d bytes", maxCredentialBytes)
	}
	h, err := remote.ParseHeaders(text)
	if err != nil {
		return nil, fmt.Errorf("its file: %w", err)
	}
	for _, warning := range remote.HeaderWarnings(text) {
		log.Warn("a credential file may contain a mistake", "warning", warning)
	}
	if err := input.Exposed(file); err != nil {
		log.Warn("a credential file is not private", "error", err)
	}
	return h, nil
}
