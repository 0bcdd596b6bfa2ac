package shard

import "testing"

func TestFirstYesEndsTheBackoffOfOtherPrepares(t *testing.T) {
	p := newPlay(t, scenarioDefaults()).do("submit t1 a b c; answer t1 2 lost")
	p.do("answer t1 0 yes").shows("call prepare t1/2").lacks("call prepare t1/1")
	p.do("answer t1 2 lost; answer t1 1 yes").lacks("call prepare t1/2")

	p.do("submit t2 d e; answer t2 1 lost")
	p.do("answer t2 0 read_only").lacks("call prepare t2/1")
}
