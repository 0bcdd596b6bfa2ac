//go:build integration

package main

import (
	"os"
	"testing"
)

func TestPageAndChartMatchData(t *testing.T) {
	t.Chdir("../..")
	r, err := load(dataFile)
	if err != nil {
		t.Fatalf("%v: run `make performance`", err)
	}
	for _, b := range benchmarks {
		if _, isNew := r.Changed[b.name]; r.Figures[b.name] == nil && !isNew {
			t.Errorf("%s has no result: run `make performance ARGS=-resume`", b.name)
		}
	}
	read := func(file string) string {
		text, err := os.ReadFile(file)
		if err != nil {
			t.Fatal(err)
		}
		return string(text)
	}
	page, err := withTable(read(pageFile), r)
	if err != nil {
		t.Fatal(err)
	}
	overload, err := loadOverload()
	if err != nil {
		t.Fatal(err)
	}
	if overload.origin != r.origin {
		t.Errorf("the overload chart is from %v, but the tables are from %v: run `make performance`", overload.origin, r.origin)
	}
	for file, want := range map[string]string{pageFile: page, chartFile: chart(r), overloadChartFile: overloadChart(overload)} {
		if read(file) != want {
			t.Errorf("%s does not match its data: run `make performance ARGS=-render`", file)
		}
	}
}
