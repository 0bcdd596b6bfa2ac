package wiretest

import "encoding/hex"

// Binary returns a message for Check that pins a binary encoding, byte for byte.
func Binary(encoded []byte) any { return hex.EncodeToString(encoded) }
