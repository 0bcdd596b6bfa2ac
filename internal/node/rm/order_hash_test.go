package rm

import "testing"

// Nodes of different versions must agree on the hash, or a failover would move an order key to another partition.
func TestOrderHashIsStable(t *testing.T) {
	for key, want := range map[string]string{"": "", "order/17": "ba125075dcddef7a"} { // printf order/17 | sha256sum
		if got := OrderHash(key); got != want {
			t.Errorf("OrderHash(%q) = %q, want %q", key, got, want)
		}
	}
}
