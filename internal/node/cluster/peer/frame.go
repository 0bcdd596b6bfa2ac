package peer

import (
	"bufio"
	"encoding/binary"
	"errors"
	"fmt"
	"io"
	"math"
)

// A stream is a sequence of frames. All numbers are big-endian.
//
//	kind (1 byte) | channel (4) | value (4) | length of the payload (2) | payload
//
// A receiver skips frames of a kind that it does not know. A change that older versions cannot ignore needs a
// new streamVersion.

const (
	streamVersion    = 1
	frameHeaderBytes = 11
	// MaxMessageBytes is the maximum size of a frame's payload, and so of a message for Post.
	MaxMessageBytes = math.MaxUint16
)

type frameKind uint8

// The kinds of frames. An offset counts the bytes that a channel has carried in one direction, modulo 2^32.
const (
	frameOpen      frameKind = iota + 1 // the dialer opens a channel, with a higher number than before; frame.value is the shard
	frameData                           // the payload is data for the channel; frame.value is the data's offset
	frameCredit                         // flow control: the receiver has read the channel's data up to offset frame.value
	frameClose                          // the channel is closed; the payload, if any, is the text of an error
	frameMessage                        // the payload is a message for the MessageHandler of the node that accepted the stream
	frameKeepalive                      // the sender is alive, but has nothing to send
)

type frame struct {
	kind    frameKind
	channel uint32
	value   uint32
	payload []byte // at most MaxMessageBytes
}

var errTruncated = errors.New("the stream ended in the middle of a frame")

func (f frame) append(dst []byte) []byte {
	dst = append(dst, byte(f.kind))
	dst = binary.BigEndian.AppendUint32(dst, f.channel)
	dst = binary.BigEndian.AppendUint32(dst, f.value)
	dst = binary.BigEndian.AppendUint16(dst, uint16(len(f.payload)))
	return append(dst, f.payload...)
}

// frameReader decodes frames without copying their payloads.
type frameReader struct{ r *bufio.Reader }

func newFrameReader(r io.Reader) frameReader {
	return frameReader{bufio.NewReaderSize(r, frameHeaderBytes+MaxMessageBytes)}
}

// next returns the next frame, whose payload is valid until the following call.
func (r frameReader) next() (frame, error) {
	b, err := r.r.Peek(frameHeaderBytes)
	if err == nil {
		b, err = r.r.Peek(frameHeaderBytes + int(binary.BigEndian.Uint16(b[9:])))
	}
	if errors.Is(err, io.EOF) && len(b) > 0 {
		err = fmt.Errorf("%w, after %d bytes", errTruncated, len(b))
	}
	if err != nil {
		return frame{}, err
	}
	_, err = r.r.Discard(len(b))
	return frame{frameKind(b[0]), binary.BigEndian.Uint32(b[1:]), binary.BigEndian.Uint32(b[5:]), b[frameHeaderBytes:]}, err
}
