// Package outcome is the pure core of a participant. Next maps a branch's row and a call to the next row and the
// response. The SQL functions, the Redis scripts and the agents' fast paths are tested against it.
//
// Each cell has the response, and then the next state if it changes. A star means that the service's work runs,
// atomically with that change.
//
//	row          prepare, do       commit                 rollback                   undo                       status
//	none         yes → prepared*   unknown                rolled_back → rolled_back  rolled_back → rolled_back  unknown
//	prepared     yes               committed → committed* rolled_back → rolled_back* rolled_back                prepared
//	committed    yes               committed              committed                  rolled_back → rolled_back* committed
//	read_only    read_only         committed              rolled_back → rolled_back  rolled_back                prepared
//	refused      no                rolled_back            rolled_back                rolled_back                rolled_back
//	rolled_back  no                rolled_back            rolled_back                rolled_back                rolled_back
//
// The table has these exceptions:
//
//   - A one-phase call, which every do is, goes to committed instead of prepared. The work may also vote no
//     (→ refused) or read_only (→ read_only).
//   - A call with an older Stamp than the row's is stale, and changes nothing. A newer one is stored.
//   - A vote is repeated only for the same operations.
//   - A forgotten transaction gets no new row. Its prepare votes no, and its actions fail with ErrForgotten.
//
// A mark and its check share a row, and the first of them decides: a mark writes committed, and a check writes
// refused. Both respond yes if the row is committed, except that a LocalMark cannot be repeated.
//
// An operator's Repair of a reservation is a commit or rollback with other work, or with none.
package outcome
