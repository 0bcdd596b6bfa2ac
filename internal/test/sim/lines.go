package sim

import "fmt"

// Lines collects the human-readable log of a run.
type Lines struct {
	all  func(string) // receives every line; if nil, only the most recent lines are kept
	last []string
	at   int // index of the oldest line once last is full
}

const keptLines = 300

// Last returns the most recent lines, oldest first.
func (l *Lines) Last() []string {
	return append(append([]string(nil), l.last[l.at:]...), l.last[:l.at]...)
}

// Line logs a line. It does nothing if w.Lines is nil.
func (w *World) Line(format string, args ...any) {
	l := w.Lines
	if l == nil {
		return
	}
	s := fmt.Sprintf("%8d %12.6f  ", w.taken, float64(w.nowUs)/1e6) + fmt.Sprintf(format, args...)
	if l.all != nil {
		l.all(s)
	}
	if len(l.last) < keptLines {
		l.last = append(l.last, s)
		return
	}
	l.last[l.at] = s
	l.at = (l.at + 1) % keptLines
}
