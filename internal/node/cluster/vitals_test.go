//go:build integration

package cluster_test

import (
	"os"
	"path/filepath"
	"slices"
	"testing"
	"time"

	"github.com/assent-tx/assent/internal/node"
	"github.com/assent-tx/assent/internal/node/expiry"
	"github.com/assent-tx/assent/internal/protocol/wire"
	"github.com/assent-tx/assent/internal/test/support/metrictest"
	"github.com/assent-tx/assent/internal/test/support/porttest"
)

func (m *machine) vitalsOf(other *machine) wire.Vitals {
	m.t.Helper()
	list, err := m.Vitals(m.t.Context())
	i := slices.IndexFunc(list, func(v wire.Vitals) bool { return v.Name == other.name })
	if err != nil || i < 0 {
		m.t.Fatalf("%s of %s: %+v, %v", m.name, other.name, list, err)
	}
	return list[i]
}

func (w *world) restart(m *machine) {
	w.t.Helper()
	m.stop()
	if err := m.start(w.shards, w.members, ""); err != nil {
		w.t.Fatal(err)
	}
}

func TestVitalsIncludeOlderAndUnresponsiveMembers(t *testing.T) {
	w := newWorld(t, 2)
	at, open, old := w.add("n1"), w.add("n2"), w.add("n3")
	expires := time.Date(2040, 1, 1, 0, 0, 0, 0, time.UTC)
	open.change = func(c *node.Config) {
		c.Protection, c.Log.MinFreeBytes = wire.ProtectionNone, 5
		c.Cluster.Certificates = map[string]func() expiry.Certificate{
			"api": func() expiry.Certificate { return expiry.Certificate{Expires: expires, Notice: time.Hour} },
		}
	}
	old.lacks = []string{"vitals"}
	w.startAll()
	old.full.Store(true)
	w.await("a member reports its vitals", func() bool {
		v := at.vitalsOf(open)
		return v.Responded && v.Disk.MinFree == 5 && slices.Equal(v.Certificates, []wire.Certificate{{Use: "api", Expires: expires, Notice: time.Hour}})
	})
	w.await("an older member's status is used", func() bool {
		v := at.vitalsOf(old)
		return !v.Responded && v.DiskLow && len(v.Shards) == 2 && v.Shards[0].Applied > 0
	})
	if metrictest.ValueOrZero(t, open.registry, "assent_unprotected") != 1 {
		t.Error("assent_unprotected is not 1 on an unprotected node")
	}
	open.stop()
	old.stop()
	w.await("no shard has a leader", func() bool { return metrictest.ValueOrZero(t, at.registry, "assent_shards_without_leader") == 2 })
	if v := at.vitalsOf(open); v.Responded || v.Heard.IsZero() || v.Diverged || v.Shards[0].Leading || v.Shards[1].Leading || !at.vitalsOf(at).Responded {
		t.Errorf("vitals = %+v, want those of a member that has stopped responding", v)
	}
}

func TestCertificateOfADeletedServiceIsNotReported(t *testing.T) {
	w := newWorld(t, 1)
	m, watch := w.add("n1"), new(expiry.Watch)
	m.change = func(c *node.Config) { c.Cluster.Presented = watch }
	w.startAll()
	w.await("the service is registered", func() bool {
		_, err := m.PutService(t.Context(), wire.ServiceSpec{Name: "mail", Actions: []wire.Action{{Name: "send", DoURL: "http://" + porttest.Address(t)}}})
		return err == nil && m.Driver.Endpoint("mail") != nil
	})
	due := expiry.Certificate{Expires: time.Now().Add(time.Hour), Notice: 24 * time.Hour}
	for _, use := range []string{wire.ServiceCertificate, wire.ClientCertificate} {
		watch.Record(time.Now(), expiry.Holder{Use: use, Name: "mail"}, "", due)
	}
	if got := m.vitalsOf(m).Presented; len(got) != 2 {
		t.Fatalf("certificates = %+v, want the service's and the client's", got)
	}
	w.await("only the client's is left", func() bool {
		_, _ = m.DeleteService(t.Context(), "mail")
		left := watch.Due(time.Now()) // the metric reads this too
		return len(left) == 1 && left[0].Use == wire.ClientCertificate
	})
}

func TestBackupTimeIsKept(t *testing.T) {
	w := newWorld(t, 2)
	w.found("n1", "n2", "n3")
	at, other, third := w.members[0], w.members[1], w.members[2]
	backUp := func(parts uint32) time.Time {
		w.await("a backup is read", func() bool { // a change of leader fails the attempt
			b, err := at.Backup(t.Context(), true)
			if err != nil {
				return false
			}
			defer b.Release()
			for i := uint32(0); i < parts && err == nil; i++ {
				err = b.Part(t.Context(), i, func([]byte) error { return nil })
			}
			return err == nil
		})
		return at.vitalsOf(at).Backup
	}
	half, taken := backUp(1), backUp(2)
	if !half.IsZero() || taken.IsZero() {
		t.Fatalf("backup time = %v after a partial backup and %v after a complete one, want only the latter set", half, taken)
	}
	w.await("another node learns the backup time", func() bool { return other.vitalsOf(other).Backup.Equal(taken) })
	at.stop()
	third.stop()
	if w.restart(other); !other.vitalsOf(other).Backup.Equal(taken) {
		t.Error("the backup time was lost in a restart")
	}
	if err := os.WriteFile(filepath.Join(third.dir, "notes.json"), []byte("{"), 0o600); err != nil {
		t.Fatal(err)
	}
	w.restart(third)
	w.await("a node with a damaged file learns the backup time", func() bool { return third.vitalsOf(third).Backup.Equal(taken) })
}
