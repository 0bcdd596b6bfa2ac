package main

import (
	"fmt"

	"github.com/assent-tx/assent/scripts/performance/experiments"
)

// narayanaReport is the output of sdk/java/bench-jta.sh.
type narayanaReport struct {
	Results []struct {
		transferLoad
		Assent, Narayana struct{ Rate, CPUMillis float64 }
	}
}

// transferLoad identifies one of that script's measurements.
type transferLoad struct {
	Form    string
	Clients int
	Hot     bool
}

func narayanaBenchmark() benchmark {
	script := withServers + "{root}/sdk/java/bench-jta.sh {assent} {postgres-vacuumed} {postgres-vacuumed}"
	b := benchmark{name: "narayana", command: command{script, "--short"}}
	var loads []transferLoad // one for each row
	add := func(load transferLoad, workload string, m metric) {
		loads, b.rows = append(loads, load), append(b.rows, row{workload, completion, m, "Narayana"})
	}
	for _, form := range []struct{ name, title string }{
		{"jta", "JTA manager"},
		{"spring", "JTA manager with Spring and Hibernate"},
		{"declared", "Two declared changes"},
		{"local", "Local commit and a declared change"},
		{"own", "Two own branches"},
	} {
		add(transferLoad{form.name, 64, false}, form.title, rate)
		add(transferLoad{form.name, 64, false}, form.title, allCPUTime)
		add(transferLoad{form.name, 1, false}, form.title+", 1 client", rate)
		add(transferLoad{form.name, 64, true}, form.title+", hot account", rate)
	}
	b.parse = parseNarayana(loads, b.rows)
	return b
}

func narayanaMySQLBenchmark() benchmark {
	script := withServers + "{root}/sdk/java/bench-jta.sh {assent} {mysql-8.4} {mysql-8.4}"
	loads := []transferLoad{{"jta", 64, false}, {"jta", 16, false}, {"jta", 1, false}}
	rows := []row{
		{"JTA manager on MySQL", completion, rate, "Narayana"},
		{"JTA manager on MySQL, 16 clients", completion, rate, "Narayana"},
		{"JTA manager on MySQL, 1 client", completion, rate, "Narayana"},
	}
	return benchmark{name: "narayana-mysql", command: command{script, "--short"}, rows: rows, parse: parseNarayana(loads, rows)}
}

// parseNarayana returns a parser that fills each row from the load at the same position.
func parseNarayana(loads []transferLoad, rows []row) func(string) ([]figure, error) {
	return fromJSON(func(r *narayanaReport) []figure {
		figures := make([]figure, len(loads)) // a load that the report lacks stays zero, which benchmark.check rejects
		for i, load := range loads {
			for _, result := range r.Results {
				switch {
				case result.transferLoad != load:
				case rows[i].metric == rate:
					figures[i] = figure{result.Assent.Rate, result.Narayana.Rate}
				default:
					figures[i] = figure{result.Assent.CPUMillis, result.Narayana.CPUMillis}
				}
			}
		}
		return figures
	})
}

func restateBenchmark() benchmark {
	script := withServers + "{root}/scripts/performance/restate/run.sh {performance} --assent {assent}" + defaultFlags
	b := benchmark{name: "restate", command: command{script, shortRounds}}
	for _, clients := range experiments.RestateClients {
		workload := fmt.Sprintf("Saga of two calls, %d clients", clients)
		if clients == 1 {
			workload = "Saga of two calls, 1 client"
		}
		b.rows = append(b.rows, row{workload, completion, rate, "Restate"}, row{workload, completion, latency, "Restate"})
	}
	b.parse = fromJSON(func(r *experiments.Restate) (figures []figure) {
		for _, row := range r.Rows {
			figures = append(figures, figure{row.Assent.PerSecond, row.Restate.PerSecond}, figure{row.Assent.P50, row.Restate.P50})
		}
		return figures
	})
	return b
}
