package main

import (
	"strings"
	"testing"
)

func TestDeclaredRateIsKeptUntilItIsRemoved(t *testing.T) {
	url, _ := serving(t)
	o := operator{t, url}
	const register = "service put cards --instance one --action charge=http://cards.invalid/charge --max-in-flight 7"
	o.says(register+" --calls-per-second 20", exitOK, "CALLS PER SECOND 20")
	o.says("service put cards --calls-per-second 0.5", exitOK, "CALLS PER SECOND 0.5", "LIMITS 7 calls", "http://cards.invalid/charge")
	o.says(register, exitOK, "CALLS PER SECOND 0.5")
	o.says("service put cards --instance two --action charge=http://other.invalid/charge", exitOK, "CALLS PER SECOND 0.5")

	o.says("service put cards --calls-per-second=-1", exitRefused, "limits.calls_per_second", "0.001 to 100000")
	o.says("service put cards --calls-per-second inf", exitUsage, "needs a number")
	o.says("service put cards --calls-per-second 5 --max-in-flight 3", exitUsage, "specify --prepare")
	o.says("service put crads --calls-per-second 5", exitRefused, "not registered")

	if text := o.says("service put cards --calls-per-second 0", exitOK); strings.Contains(text, "CALLS PER SECOND") {
		t.Errorf("0 has not removed the rate: %s", text)
	}
}
