package redis

import (
	"context"
	"fmt"
	"slices"

	"github.com/assent-tx/assent/internal/protocol/evidence"
	"github.com/assent-tx/assent/participant"
)

// runLua defines serverRun, which identifies the server's current run. The run includes the replication id, because a
// server can become a replica and then a primary without a restart.
const runLua = `
local function serverRun()
  local info = run('INFO', 'server', 'replication')
  return redis.sha1hex((info:match('run_id:%w+') or '') .. (info:match('master_replid:%w+') or '')):sub(1, 16)
end`

// evidenceScript returns the run, then the state and one_phase of each branch in ARGV, and then the meta hash.
var evidenceScript = smallScript(runLua + `
local reply = {serverRun()}
for i = 2, #ARGV do
  local record = run('HMGET', recordKey(ARGV[i]), 'state', 'one_phase')
  table.insert(reply, record[1] or '')
  table.insert(reply, record[2] or '')
end
for _, value in ipairs(run('HGETALL', metaKey)) do table.insert(reply, value) end
return reply`)

// readEvidence is an evidence.ReadFunc.
func (d *database) readEvidence(ctx context.Context, identity string, r evidence.Request) (evidence.Report, error) {
	if err := d.fence.CheckIdentity(&participant.Call{Identity: identity}); err != nil {
		return evidence.Report{}, err
	}
	branches := r.Branches
	ids := make([]any, len(branches))
	for i, b := range branches {
		ids[i] = branchID(b.Transaction, b.Branch)
	}
	reply, err := d.run(ctx, evidenceScript, scriptCall{}, ids...).StringSlice()
	if err != nil {
		return evidence.Report{}, err
	}
	meta := 1 + 2*len(branches)
	if len(reply) < meta || len(reply)%2 != 1 {
		return evidence.Report{}, fmt.Errorf("the evidence script returned %d values", len(reply))
	}
	report := evidence.Report{Run: reply[0]}
	for record := range slices.Chunk(reply[1:meta], 2) {
		status, err := statusOf(record[0], record[1] == "1")
		if err != nil {
			return evidence.Report{}, err
		}
		report.Outcomes = append(report.Outcomes, string(status))
	}
	for field := range slices.Chunk(reply[meta:], 2) {
		w := evidence.Watermark{Below: field[1]}
		var service string
		if _, err := fmt.Sscanf(field[0], "forgotten:%d:%d:%s", &w.Shards, &w.Shard, &service); err == nil && service == d.service {
			report.Watermarks = append(report.Watermarks, w)
		}
	}
	return report, nil
}
