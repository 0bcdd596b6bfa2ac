package wire

// maxPageData limits the bytes of payloads and results in a page of a list, and in each shard's part of it.
const maxPageData = 8 << 20

// LimitData drops the payloads and results of branches that do not fit into budget, marks those
// branches, and returns the rest of the budget. Payloads come first: operators act on them.
func LimitData(t *Transaction, budget int) int {
	fits := func(b *Branch, size int) bool {
		if size > 0 && size > budget {
			b.Omitted = true
			return false
		}
		budget -= size
		return true
	}
	for i := range t.Branches {
		if b := &t.Branches[i]; !fits(b, DataBytes(b.Payloads...)) {
			b.Payloads = nil
		}
	}
	for i := range t.Branches {
		b := &t.Branches[i]
		size := DataBytes(b.Results...)
		if len(b.Result) > 0 {
			size += DataBytes(b.Result)
		}
		if !fits(b, size) {
			b.Results, b.Result = nil, nil
		}
	}
	return budget
}

// LimitPage applies maxPageData to a list, from its start.
func LimitPage(list []Transaction) []Transaction {
	budget := maxPageData
	for i := range list {
		budget = LimitData(&list[i], budget)
	}
	return list
}

// DataBytes returns the size of payloads or results in a response.
func DataBytes(values ...[]byte) (n int) {
	const framing = 8 // quotes, comma and padding; a branch can have 65,536 tiny results
	for _, v := range values {
		n += len(v) + framing
	}
	return n
}
