package agentlink

import "encoding/json"

// MaxResultsBytes bounds the encoded size of the results in one response.
const MaxResultsBytes = 512_000

// ResultsFit reports whether a vote can have the results. Otherwise the SDK omits them all.
func ResultsFit(results []json.RawMessage) bool {
	size := 0
	for _, r := range results {
		size += len(r)
	}
	return size <= MaxResultsBytes
}
