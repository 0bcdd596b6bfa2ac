//go:build integration

package main

import (
	"encoding/xml"
	"testing"

	"github.com/assent-tx/assent/internal/bench"
)

func TestOverloadChartFitsBothACollapseAndAnExcess(t *testing.T) {
	report := bench.ArrivalsReport{Capacity: 10, Rows: []bench.ArrivalsRow{{Offered: 20, Committed: 15}, {Offered: 100, Aborted: 100}}}
	var image struct {
		Points []struct {
			X int `xml:"cx,attr"`
			Y int `xml:"cy,attr"`
		} `xml:"circle"`
	}
	if err := xml.Unmarshal([]byte(overloadChart(&overloadResults{Curves: []curve{{"A & B", report}}})), &image); err != nil {
		t.Fatal(err)
	}
	if p := image.Points; len(p) != 2 || p[0].X >= p[1].X || p[0].Y != axisTop || p[1].Y != axisBottom {
		t.Errorf("points: %v", p)
	}
}
