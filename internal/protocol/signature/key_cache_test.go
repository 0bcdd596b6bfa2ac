package signature

import (
	"reflect"
	"testing"
)

func TestDerivedKeysFollowRotation(t *testing.T) {
	var d KeyCache
	old, next := NewClusterKey(), NewClusterKey()
	for step, cluster := range [][]ClusterKey{{old}, {old}, {old, next}, {next}, {old}} {
		for _, service := range []string{"bank-a", "bank-b"} {
			if !reflect.DeepEqual(d.Of(cluster, service), Derive(cluster, service)) {
				t.Errorf("step %d: the cached keys of %s differ from freshly derived ones", step, service)
			}
		}
	}
}
