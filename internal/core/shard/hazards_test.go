package shard

import "testing"

func TestHazardsStopOnlyTheServiceThatCausesThem(t *testing.T) {
	cfg := scenarioDefaults()
	cfg.MaxHazards = 2
	p := newPlay(t, cfg)
	for _, id := range []string{"t1", "t2"} {
		p.do("submit %[1]s b a; answer %[1]s 0 yes; answer %[1]s 1 yes; answer %[1]s 0 ok; answer %[1]s 1 unknown; after 100", id)
	}
	p.do("crash snapshot; lead")
	for _, request := range []string{"submit t3 a", "submit t4 b undoable=a", "open t5; enlist t5 1 a"} {
		p.do("%s", request).shows("OVERLOADED")
	}
	p.do("submit t6 b").shows("call prepare t6/0")
	p.do("resolve t1; submit t3 a").shows("call prepare t3/0")
}
