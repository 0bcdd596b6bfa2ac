package txn

// Each calls f for every transaction, in no particular order.
func (s *State) Each(f func(*Txn)) {
	for _, t := range s.txns { // order does not matter: the caller must not rely on it
		f(t)
	}
}
