package batch

// GrowStack grows the stack of a new goroutine to the size that serving a call needs. Growing it later costs far more,
// because the runtime then has to adjust every frame, and does so for each doubling.
//
//go:noinline
func GrowStack() {
	var frame [5 << 10]byte
	use(frame[:])
}

//go:noinline
func use([]byte) {}
