//go:build deep

package sdks

import "testing"

// TestSlowChargesUnderReleasedClients places orders with the clients of the lenient release, at a service whose charge
// registers a timeout. A charge of 30 s outlasts some of their default deadlines. Such an order may fail or have an
// unknown outcome, but the audit must pass.
func TestSlowChargesUnderReleasedClients(t *testing.T) {
	root := checkOut(t, lenientRelease)
	clients := map[string][]string{}
	for _, language := range checkoutLanguages {
		clients[language] = buildPrograms(t, root, language, "client").client
	}
	service := currentPrograms(t, "go").service
	c := startCheckout(t, "go")
	c.deploy(t, "go", 1, service)
	for language, command := range clients {
		c.startClient(t, language, command)
	}
	for _, language := range checkoutLanguages {
		for _, way := range ways {
			for _, card := range []string{"slow", "declined late", "very slow", "declined very late"} {
				c.begin(t, c.newOrder(language, way, 0, card))
			}
		}
	}
	c.audit(t)
	for _, o := range c.orders {
		if cards[o.Steps[0].Payload.Card].delay > late {
			t.Logf("%s is %s", o, o.state)
			continue
		}
		wantCardsOutcome(t, o)
	}
}
