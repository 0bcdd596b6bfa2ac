//go:build deep

package sdks

import "testing"

// TestGeneratedClient generates a client from api/openapi.json with the manual's command, and uses it as an application would.
//
// Each language has a program in testdata/generated, with the arguments NODE_URL TOKEN COMMAND ARGUMENT:
//
//	register SHOP_URL   registers the shop's actions, without mentioning capabilities
//	limit RATE          sets only the shop's rate
//	submit ORDER        submits the saga "charge, then ship", without mentioning "after"
//	interactive ORDER   runs that saga in an interactive transaction
//	parallel ORDER      submits it with an empty "after" for the shipment
//
// The first two print the service's actions, and the others the states of the transaction and of its branches.
// If the node rejects a request, the program prints "rejected" and the HTTP status.
func TestGeneratedClient(t *testing.T) {
	// The languages run one after the other, because concurrent Maven processes can damage the local repository.
	for _, language := range languages {
		t.Run(language, func(t *testing.T) { testGeneratedClient(t, language) })
	}
}

func testGeneratedClient(t *testing.T, language string) {
	client := generateClient(t, language)
	node, token := startNodeWithToken(t)
	shop := startShop(t, node, token)
	expect := func(t *testing.T, want string, args ...string) {
		t.Helper()
		if got := client.output(t, args...); got != want {
			t.Fatalf("the program printed %q, want %q", got, want)
		}
	}

	expect(t, "charge ship", node, token, "register", shop.url)

	// The client may send empty lists and maps beside the rate. They must not count as a new registration without actions.
	t.Run("rate only", func(t *testing.T) { expect(t, "charge ship", node, token, "limit", "1000") })

	for _, command := range []string{"submit", "interactive"} {
		t.Run("declined "+command, func(t *testing.T) {
			order := "declined-" + command
			expect(t, "aborted refused not_contacted", node, token, command, order)
			if charged, shipped := shop.called(order, "/charge"), shop.called(order, "/ship"); !charged || shipped {
				t.Errorf("charged = %t and shipped = %t, want only the charge", charged, shipped)
			}
		})
	}

	t.Run("empty after", func(t *testing.T) {
		const order = "declined-parallel"
		expect(t, "aborted refused undone", node, token, "parallel", order)
		if !shop.called(order, "/ship") {
			t.Error("the shipment has waited for the charge")
		}
	})

	t.Run("token", func(t *testing.T) {
		expect(t, "rejected 401", node, "", "submit", paidOrder)
		expect(t, "committed done done", node, token, "submit", paidOrder)
	})

	t.Run("later version", func(t *testing.T) {
		unknown := "unknown_default_open_api"
		if language == "typescript" { // its enums are plain strings
			unknown = addedState
		}
		expect(t, "committed "+unknown+" done", startLaterVersion(t, node), token, "submit", paidOrder)
	})
}
