package driver

import "time"

// unixMs converts a record's timestamp. It maps 0 to the zero time.
func unixMs(ms uint64) time.Time {
	if ms == 0 {
		return time.Time{}
	}
	return time.UnixMilli(int64(ms)).UTC()
}
