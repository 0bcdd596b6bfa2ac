package server

import "time"

// workerIdleTime is how long a goroutine waits for another line before it exits.
const workerIdleTime = time.Second

// spawn runs f in an idle goroutine, or else in a new one. It never waits. A submission needs a deep stack, and
// growing a new one for each line of a batch costs more than decoding the line.
func (s *Server) spawn(f func()) {
	select {
	case s.idleWorkers <- f:
	default:
		go s.work(f)
	}
}

func (s *Server) work(f func()) {
	idle := time.NewTimer(workerIdleTime)
	defer idle.Stop()
	for {
		f()
		idle.Reset(workerIdleTime)
		select {
		case f = <-s.idleWorkers:
		case <-idle.C:
			return
		case <-s.ended.Done():
			return
		}
	}
}
