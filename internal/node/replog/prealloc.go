package replog

// Syncing a file that has grown also writes the file's new size, which costs every append an extra write to the disk or
// to the file system's journal. Pebble avoids that cost by recycling old WAL files, but has files to recycle only once
// the process has written a few hundred MiB. Until then, the log extends each WAL file with zeros ahead of the records,
// so that most appends do not change the file's size. A reader treats the zeros as the end of the file, just like the
// stale remainder of a recycled file.

const (
	zerosAhead = 256 << 10
	// smallWrite is the largest write after which the file is extended with zeros. Larger writes would overwrite the
	// zeros too quickly to benefit, and the disk would write every byte twice.
	smallWrite = zerosAhead / 8
)

var zeros [zerosAhead]byte

// zeroAhead is called after n bytes were appended to a WAL file. If the records have overwritten all zeros at the end
// of the file, zeroAhead extends the file with more zeros.
func (f *diskFile) zeroAhead(n int) error {
	f.written += int64(n)
	if f.written <= f.filled || n > smallWrite {
		return nil
	}
	info, err := f.Stat()
	if err != nil {
		return err
	}
	f.filled = info.Size()
	if f.filled > f.written { // a recycled file already extends beyond the records, and needs no zeros
		return nil
	}
	f.filled = f.written + zerosAhead
	if f.disk.reclaiming.Load() || f.disk.lowOnSpace(zerosAhead) {
		return nil
	}
	// vfs guarantees WriteAt only for files from OpenReadWrite. TestPreallocationAvoidsGrowthAndKeepsRecords checks
	// that WriteAt works on WAL files too.
	_, err = f.WriteAt(zeros[:], f.written)
	return err
}
