package replog

// A sync of a file that has grown must write its new size as well: one more trip to the disk, or
// to the file system's journal, in every append. The database writes old write-ahead files again,
// which spares it that, but only after some hundred MiB from every start. Until then zeros are written
// ahead of the records. Who reads the file takes them for its end, like the rest of an old file.

const (
	zerosAhead = 256 << 10
	// A larger write would soon have used the zeros up, and the disk would write everything twice.
	smallWrite = zerosAhead / 8
)

var zeros [zerosAhead]byte

// zeroAhead is told of n bytes that were appended to a write-ahead file.
func (f *diskFile) zeroAhead(n int) error {
	f.written += int64(n)
	if f.written <= f.filled || n > smallWrite {
		return nil
	}
	info, err := f.Stat()
	if err != nil {
		f.disk.broken("stat", f.name, err)
		return err
	}
	if f.filled = info.Size(); f.filled > f.written { // an old file
		return nil
	}
	f.filled = f.written + zerosAhead
	if f.disk.relieving.Load() || f.disk.short(zerosAhead) {
		return nil
	}
	// vfs promises WriteAt for files of OpenReadWrite alone. TestZerosAhead holds it to more.
	_, err = f.WriteAt(zeros[:], f.written)
	return err
}
