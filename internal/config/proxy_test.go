package config

import (
	"fmt"
	"net/url"
	"strings"
	"testing"

	"github.com/assent-tx/assent/internal/text/input"
)

func setProxyVariables(t *testing.T, plain, secure, except string) {
	for name, value := range map[string]string{"HTTP_PROXY": plain, "HTTPS_PROXY": secure, "NO_PROXY": except} {
		t.Setenv(strings.ToLower(name), "")
		t.Setenv(name, value)
	}
}

func TestParticipantProxyAppliesOnlyWhenConfigured(t *testing.T) {
	setProxyVariables(t, "plain.test:3128", "“https://me:canary@secure.test”\r", `".internal.test, 10.0.0.0/8"`)
	const given = "http://me:canary@given.test:3128"
	for setting, want := range map[string][2]string{
		"env": {"http://plain.test:3128", "https://me:canary@secure.test"}, "'ENV'": {"http://plain.test:3128", "https://me:canary@secure.test"},
		given: {given, given}, "me:canary@given.test:3128": {given, given},
	} {
		s, err := parse(t, "--config", write(t, "data: d\nparticipant-proxy: "+setting))
		if err != nil {
			t.Fatal(err)
		}
		p, err := s.Proxy()
		if err != nil || strings.Contains(p.HTTP+p.HTTPS, "canary") {
			t.Fatalf("%s: %+v, %v", setting, p, err)
		}
		for target, want := range map[string]string{
			"http://pay.test/do": want[0], "https://pay.test/do": want[1],
			"https://a.internal.test": "<nil>", "http://10.1.2.3:80": "<nil>", "http://127.0.0.1:7081": "<nil>",
		} {
			u, _ := url.Parse(target)
			if got, err := p.For(u); err != nil || fmt.Sprint(got) != want {
				t.Errorf("%s: %s goes through %v (%v), want %s", setting, target, got, err, want)
			}
		}
	}
	if p, err := (&Serve{}).Proxy(); err != nil || p.For != nil {
		t.Errorf("the variables apply without the flag: %+v, %v", p, err)
	}
}

func TestInvalidProxyIsRejectedWithoutItsPassword(t *testing.T) {
	for _, text := range []string{
		"socks5://me:canary@proxy.test:1080", "http://me:canary/x@proxy.test", "http://me:1#canary@proxy.test", "me:can ary@proxy.test:1",
		"http://me:canary%@proxy.test", "http://proxy.test:99999", "http://${canary}:3128", "http:/proxy.test", "http://proxy.test/canary.pac",
	} {
		setProxyVariables(t, "", text, "")
		for _, setting := range []string{text, "env", "off"} {
			t.Setenv("ASSENT_PARTICIPANT_PROXY", setting)
			if _, err := parse(t, "--data", "d"); err == nil || !strings.Contains(err.Error(), "--participant-proxy") || strings.Contains(err.Error(), "ary") {
				t.Errorf("%s, HTTPS_PROXY=%s: %v", setting, text, err)
			}
		}
	}
}

// The command masks whatever looks like a password in its errors, examples included.
func TestProxyHintSurvivesMasking(t *testing.T) {
	_, err := (&Serve{ParticipantProxy: "http://me:a#b@proxy:3128"}).Proxy()
	if err == nil || !strings.Contains(input.Masked(err.Error()), "user:password@") {
		t.Error(err)
	}
}
