package bench

import (
	"bytes"
	"context"
	"fmt"
	"net/http"
	"os"
	"slices"
	"strconv"
	"strings"
)

// resourceUsage is the cumulative resource usage at one moment, or the difference between two moments.
type resourceUsage struct {
	coordinatorUs, participantsUs, clientUs float64
	nodeUs                                  []float64 // each node's part of coordinatorUs; perTxn omits it
	rssMiB                                  float64   // the peak so far, never a difference
	appends, commands, bytes, fsyncs        float64
}

func (u resourceUsage) minus(o resourceUsage) resourceUsage {
	nodeUs := slices.Clone(u.nodeUs)
	for i, us := range o.nodeUs {
		nodeUs[i] -= us
	}
	return resourceUsage{
		nodeUs: nodeUs, coordinatorUs: u.coordinatorUs - o.coordinatorUs,
		participantsUs: u.participantsUs - o.participantsUs, clientUs: u.clientUs - o.clientUs,
		rssMiB: u.rssMiB, appends: u.appends - o.appends, commands: u.commands - o.commands,
		bytes: u.bytes - o.bytes, fsyncs: u.fsyncs - o.fsyncs,
	}
}

func (u *resourceUsage) add(o resourceUsage) {
	u.coordinatorUs += o.coordinatorUs
	for i, us := range o.nodeUs {
		if i == len(u.nodeUs) {
			u.nodeUs = append(u.nodeUs, 0)
		}
		u.nodeUs[i] += us
	}
	u.participantsUs += o.participantsUs
	u.clientUs += o.clientUs
	u.appends += o.appends
	u.commands += o.commands
	u.bytes += o.bytes
	u.fsyncs += o.fsyncs
	u.rssMiB = max(u.rssMiB, o.rssMiB)
}

func (u resourceUsage) perTxn(n int) resourceUsage {
	d := float64(n)
	return resourceUsage{
		coordinatorUs: u.coordinatorUs / d, participantsUs: u.participantsUs / d, clientUs: u.clientUs / d, rssMiB: u.rssMiB,
		appends: u.appends / d, commands: u.commands / d, bytes: u.bytes / d, fsyncs: u.fsyncs / d,
	}
}

// usage returns the current resource usage, summed over all nodes. Peak memory is available only for nodes
// that the benchmark started; for others it uses the current resident size from their metrics.
func (b *run) usage(ctx context.Context) (resourceUsage, error) {
	var u resourceUsage
	for i, url := range b.coord.urls {
		text, err := b.metrics(ctx, url)
		if err != nil {
			return resourceUsage{}, err
		}
		of := resourceUsage{
			appends: metric(text, "assent_log_appends_total"), bytes: metric(text, "assent_log_appended_bytes_total"),
			commands: metric(text, "assent_append_commands_sum"), fsyncs: metric(text, "assent_log_fsyncs_total"),
			coordinatorUs: 1e6 * metric(text, "process_cpu_seconds_total"), rssMiB: metric(text, "process_resident_memory_bytes") / (1 << 20),
		}
		if i < len(b.coord.pids) {
			if of.rssMiB, err = PeakMiB(b.coord.pids[i]); err != nil {
				return resourceUsage{}, err
			}
		}
		u.add(of)
		u.nodeUs = append(u.nodeUs, of.coordinatorUs)
	}
	var err error
	if u.participantsUs, err = b.work.cpuUs(); err != nil {
		return resourceUsage{}, err
	}
	u.clientUs, err = ownCPUUs()
	return u, err
}

// metrics fetches a node's Prometheus metrics.
func (b *run) metrics(ctx context.Context, url string) ([]byte, error) {
	req, err := http.NewRequestWithContext(ctx, http.MethodGet, url+"/metrics", nil)
	if err != nil {
		return nil, err
	}
	status, text, err := b.do(req, nil)
	if err == nil && status != http.StatusOK {
		err = fmt.Errorf("status %d", status)
	}
	if err != nil {
		return nil, fmt.Errorf("read the coordinator's metrics: %w", err)
	}
	return text, nil
}

// metric returns the value of a series without labels, or 0 if it is absent.
func metric(text []byte, name string) float64 {
	at := bytes.Index(text, []byte("\n"+name+" "))
	if at < 0 {
		return 0
	}
	rest := text[at+len(name)+2:]
	if end := bytes.IndexByte(rest, '\n'); end >= 0 {
		rest = rest[:end]
	}
	v, err := strconv.ParseFloat(string(rest), 64)
	if err != nil {
		return 0
	}
	return v
}

// PeakMiB returns the peak resident memory of a process; see proc(5).
func PeakMiB(pid int) (float64, error) {
	text, err := os.ReadFile(fmt.Sprintf("/proc/%d/status", pid))
	if err != nil {
		return 0, err
	}
	var kb float64
	_, rest, _ := bytes.Cut(text, []byte("\nVmHWM:"))
	if _, err := fmt.Sscan(string(rest), &kb); err != nil {
		return 0, fmt.Errorf("no VmHWM in the status of process %d: %w", pid, err)
	}
	return kb / 1024, nil
}

// cpuUs returns the CPU time of a process in microseconds; see proc(5).
func cpuUs(pid int) (float64, error) {
	text, err := os.ReadFile(fmt.Sprintf("/proc/%d/stat", pid))
	if err != nil {
		return 0, err
	}
	fields := strings.Fields(string(text[bytes.LastIndexByte(text, ')')+1:])) // the first is field 3
	const ticksPerSecond = 100                                                // USER_HZ, fixed on Linux
	var ticks float64
	for _, i := range []int{11, 12} { // utime, stime
		v, err := strconv.ParseFloat(fields[i], 64)
		if err != nil {
			return 0, err
		}
		ticks += v
	}
	return ticks * 1e6 / ticksPerSecond, nil
}
