package main

import (
	"context"
	"errors"
	"net/http"
	"os"
	"time"

	"github.com/assent-tx/assent/discovery"
	"github.com/assent-tx/assent/internal/node/backup"
	"github.com/assent-tx/assent/internal/protocol/reason"
)

// A node cannot know whether a backup that it has sent was stored. So assent backup asks it not to record the download
// as the last backup, and records that in a second request once the file is durable.

// backupOrigin says where a backup was downloaded. It is zero for a salvaged backup.
type backupOrigin struct {
	cluster  string // the id of the cluster that --url points to, if known
	recordAt string // the URL of the node that sent the backup, if that node has not recorded it
}

func (c *backupCmd) download(ctx context.Context, f *os.File) (backupOrigin, error) {
	get := func(path string) (*discovery.Answer, string, error) {
		return c.client().send(ctx, &discovery.Request{Method: http.MethodGet, Path: path, Wait: maxBackupTime, To: f})
	}
	response, cluster, err := get("/v1/backup?record=false")
	if err == nil {
		return backupOrigin{cluster: cluster, recordAt: response.Node}, nil
	}
	if refused, ok := errors.AsType[*rejection](err); ok && refused.Reason == string(reason.UnknownField) {
		_, cluster, err = get("/v1/backup") // nodes up to 0.11.0 record every download
	}
	return backupOrigin{cluster: cluster}, err
}

// record reports a stored backup. It tries the node that sent the backup first, because the others may be older.
func (c *backupCmd) record(ctx context.Context, origin backupOrigin, head backup.Header) (err error) {
	if origin.recordAt == "" {
		return nil
	}
	path := "/v1/backup:record?taken_at=" + head.TakenAt.UTC().Format(time.RFC3339Nano)
	flags := c.clientFlags
	for _, flags.URL = range []string{origin.recordAt, c.URL} {
		request := &discovery.Request{Method: http.MethodPost, Path: path, Wait: c.Wait, Cluster: origin.cluster}
		if _, _, err = flags.client().send(ctx, request); err == nil {
			break
		}
	}
	return err
}
