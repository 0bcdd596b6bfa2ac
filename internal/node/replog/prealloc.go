package replog

// Syncing a file that has grown also writes its new size, which costs every append an extra write to the
// disk or to the file system's journal. The database avoids this by recycling WAL files, but only after a few
// hundred MiB since each start. Until then, zeros are written ahead of the records. A reader treats them as
// the end of the file, just like the stale remainder of a recycled file.

const (
	zerosAhead = 256 << 10
	// Larger writes would soon use up the zeros, and the disk would write everything twice.
	smallWrite = zerosAhead / 8
)

var zeros [zerosAhead]byte

// zeroAhead is called after n bytes were appended to a WAL file, and writes more zeros if they are used up.
func (f *diskFile) zeroAhead(n int) error {
	f.written += int64(n)
	if f.written <= f.filled || n > smallWrite {
		return nil
	}
	info, err := f.Stat()
	if err != nil {
		f.disk.reportFailure("stat", f.name, err)
		return err
	}
	f.filled = info.Size()
	if f.filled > f.written { // a recycled file
		return nil
	}
	f.filled = f.written + zerosAhead
	if f.disk.reclaiming.Load() || f.disk.lowOnSpace(zerosAhead) {
		return nil
	}
	// vfs guarantees WriteAt only for files from OpenReadWrite. TestPreallocationAvoidsGrowthAndKeepsRecords checks that it works here too.
	_, err = f.WriteAt(zeros[:], f.written)
	return err
}
