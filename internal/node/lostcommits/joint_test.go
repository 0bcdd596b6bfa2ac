package lostcommits

import (
	"testing"
	"time"
)

// After a restart of the node and the agent, only the application's next probe shows that the service has joint commits.
func TestChangeOfServerBeforeTheFirstProbeIsReportedAfterIt(t *testing.T) {
	inWorld(t, func(w *world, _ *database) {
		restored := &database{run: "b"}
		w.use(restored, restored)
		w.restart()
		found := time.Now().Add(time.Second) // the time span ends with the second in which the change was found
		w.pass(2 * jointNoticeTime)
		if problems, _ := w.report(); len(problems) > 0 {
			w.t.Fatalf("a service without joint commits has problems: %+v", problems)
		}

		restored.usesJoint = true
		w.pass(2 * interval)
		want := jointWarningStart + "before " + found.UTC().Format(time.RFC3339) + "."
		if problems, _ := w.report(); len(problems) != 1 || problems[0].JointWarning != want {
			w.t.Fatalf("problems = %+v, want the warning %q", problems, want)
		}
		w.pass(jointNoticeTime)
		if problems, _ := w.report(); len(problems) > 0 {
			w.t.Errorf("the notice has not ended: %+v", problems)
		}
	})
}
