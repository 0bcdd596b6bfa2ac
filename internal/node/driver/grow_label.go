package driver

// A participant files its records and watermarks under the label "shard i of n" that calls carry. Under a new label, it
// could miss the record of an earlier call, or delete a record that another shard needs, and then run a commit twice.
// So participants never learn of a growth: every shard of a grown cluster calls itself "shard 0 of 1".

// labelShards returns the number of shards that participants see. See rm.Call.LabelShard for the shard's number.
func (d *Driver) labelShards() uint32 { return d.label.Load() }

// publishInheritance tells the rest of the node what a grown cluster keeps from its time with one shard: the label, the
// history and the single watermark. It runs before the shard acts on a new state, and before shard 0 publishes its
// registry. Every call needs one of those, so no call has the wrong label.
func (r *runner) publishInheritance() {
	d, st := r.d, r.sh.State()
	replaysOneShard := st.Booted() && st.Shards() < d.cfg.Shards // this replica has yet to reach GROW
	if replaysOneShard || st.Grown() {
		d.label.Store(1)
	}
	if !st.Grown() || d.cfg.Shards == 1 { // a process of one shard is about to restart
		return
	}
	d.inheritOnce.Do(func() {
		if d.cfg.History != nil {
			d.cfg.History.SetInherited(st.Inherited())
		}
		d.loops.Go(d.pollWatermarks)
	})
}
