package main

import (
	"os"
	"path/filepath"
	"testing"

	"github.com/assent-tx/assent/internal/test/support/grpctest"
)

func TestServicePutRegistersGRPCActions(t *testing.T) {
	url, _ := serving(t)
	o := operator{t, url}
	descriptors := func(oldNew ...string) string {
		name := filepath.Join(t.TempDir(), "payment.binpb")
		if err := os.WriteFile(name, grpctest.Descriptors(oldNew...), 0o600); err != nil {
			t.Fatal(err)
		}
		return " --descriptors " + name
	}
	a := grpctest.Charge("grpcs://payment.invalid")
	methods := "service put payment --action charge=" + a.DoURL + " --undo charge=" + a.UndoURL
	put := methods + " --undo-request charge=" + a.UndoRequest

	o.says(put, exitUsage, "needs --descriptors", "buf build")
	o.says(put+descriptors("any.proto", "money.proto"), exitUsage, "money.proto", "protoc --include_imports")
	o.says(methods+descriptors(), exitUsage, "undo_request", "shop.v1.Reversal")
	o.says(put+descriptors()+" --instance one", exitRefused, "instance")
	o.says(put+descriptors()+" --refused charge=UNAVAILABLE", exitRefused, "the code 14")
	o.says("service put payment --base grpc://payment.invalid", exitRefused, "only the do and the undo")

	o.says(put+descriptors()+" --refused charge=failed_precondition,400", exitOK, a.DoURL, "{result.charge_id}", "refused on [9 400]")
	o.says(put+descriptors()+" --refused charge=FailedPrecondition --undone charge=codes.NotFound", exitOK, "refused on [9]", "undone on [5]")
	o.says(put+descriptors(`"order_id"`, `"id"`), exitRefused, "shop.v1.Order.order_id", "only add fields")
	o.says("service put payment --calls-per-second 5", exitOK, "{result.charge_id}")
}
