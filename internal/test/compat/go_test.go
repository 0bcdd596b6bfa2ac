package compat

import (
	"bufio"
	"compress/gzip"
	"fmt"
	"go/token"
	"go/types"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"

	"golang.org/x/exp/apidiff"
	"golang.org/x/tools/go/gcexportdata"
	"golang.org/x/tools/go/packages"
)

// goDiffers are the deliberate differences from any release, with their reasons.
var goDiffers = map[string]string{
	"assentv1.ClusterServiceClient.GrowCluster: added":           newRPC,
	"assentv1.ClusterServiceClient.ListAuditEntries: added":      newRPC,
	"assentv1.ClusterServiceClient.ListFindings: added":          newRPC,
	"assentv1.ClusterServiceClient.ReleaseCluster: added":        newRPC,
	"assentv1.ClusterServiceClient.SetReplicas: added":           newRPC,
	"assentv1.RegistryServiceClient.AcceptBroker: added":         newRPC,
	"assentv1.RegistryServiceClient.ListLostCommits: added":      newRPC,
	"assentv1.RegistryServiceClient.ResolveLostCommits: added":   newRPC,
	"assentv1.RegistryServiceClient.VerifyService: added":        newRPC,
	"assentv1.RegistryServiceClient.RemoveInstance: added":       newRPC,
	"assentv1.RegistryServiceClient.RenewInstance: added":        newRPC,
	"assentv1.RegistryServiceClient.WakeService: added":          newRPC,
	"assentv1.TransactionServiceClient.CheckOrphan: added":       newRPC,
	"assentv1.TransactionServiceClient.FinishOrphans: added":     newRPC,
	"assentv1.TransactionServiceClient.ListRecovery: added":      newRPC,
	"assentv1.TransactionServiceClient.ExportHistory: added":     newRPC,
	"assentv1.TransactionServiceClient.GetHistoryStatus: added":  newRPC,
	"assentv1.TransactionServiceClient.GetKeyOutcome: added":     newRPC,
	"assentv1.TransactionServiceClient.OrderTransaction: added":  newRPC,
	"assentv1.TransactionServiceClient.RepublishMessage: added":  newRPC,
	"assentv1.TransactionServiceClient.RepairReservation: added": newRPC,
	"assentv1.TransactionServiceClient.RetryBranch: added":       newRPC,
	"assentv1.TransactionServiceClient.SettleBranch: added":      newRPC,
}

const newRPC = "gRPC's generator gives each new method to the interface of the clients. Who has an implementation of it for tests embeds the interface"

// Programs that were compiled with the Go packages of any release compile with today's.
func TestGoPackagesStayCompatibleWithReleases(t *testing.T) {
	var released []*types.Package
	for _, release := range Releases {
		released = append(released, releasedPackages(t, release)...)
	}
	var paths []string
	for _, p := range released {
		paths = append(paths, p.Path())
	}
	// Loading the syntax makes this process read the source files, so that changing them
	// invalidates the test cache.
	mode := packages.NeedName | packages.NeedFiles | packages.NeedCompiledGoFiles | packages.NeedImports | packages.NeedTypes | packages.NeedSyntax
	today, err := packages.Load(&packages.Config{Context: t.Context(), Mode: mode}, paths...)
	if err != nil {
		t.Fatal(err)
	}
	var broken []string
	for _, old := range released {
		i := slices.IndexFunc(today, func(p *packages.Package) bool { return p.PkgPath == old.Path() })
		if i < 0 || len(today[i].Errors) > 0 {
			t.Errorf("package %s is gone, or does not compile", old.Path())
			continue
		}
		broken = append(broken, goBreaks(old, today[i].Types)...)
	}
	for _, b := range Unexplained(broken, goDiffers) {
		t.Error(b)
	}
}

func goBreaks(old, now *types.Package) []string {
	var broken []string
	for _, c := range apidiff.Changes(old, now).Changes {
		if !c.Compatible {
			broken = append(broken, old.Name()+"."+c.Message)
		}
	}
	return broken
}

// releasedPackages are the public packages of a release.
func releasedPackages(t *testing.T, release string) []*types.Package {
	t.Helper()
	files, err := filepath.Glob(filepath.Join("testdata", release, "go", "*.gz"))
	if err != nil || len(files) < 5 {
		t.Fatalf("release %s had more packages than %q: %v", release, files, err)
	}
	var list []*types.Package
	for _, name := range files {
		p, err := readPackage(name)
		if err != nil {
			t.Fatalf("%s: %v", name, err)
		}
		list = append(list, p)
	}
	return list
}

// readPackage reads what `apidiff -w` wrote: the path of the package, and its export data.
func readPackage(name string) (*types.Package, error) {
	file, err := os.Open(name)
	if err != nil {
		return nil, err
	}
	defer file.Close()
	unzipped, err := gzip.NewReader(file)
	if err != nil {
		return nil, err
	}
	data := bufio.NewReader(unzipped)
	path, err := data.ReadString('\n')
	if err != nil {
		return nil, fmt.Errorf("no path: %w", err)
	}
	return gcexportdata.Read(data, token.NewFileSet(), map[string]*types.Package{}, strings.TrimSpace(path))
}
