package pubsub

import (
	"bytes"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io"

	"github.com/trivium-mq/trivium/storage/textfile"
)

// maxJSONMessage limits the text of one message, in bytes.
const maxJSONMessage = 256 << 20

// ReadJSON sends the messages in a stream of JSON objects, or of arrays of them, to out. They are to be published to a
// target over a protocol. It stops at the first bad message, whose line the error names, and when ctx ends.
func ReadJSON(ctx context.Context, in io.Reader, protocol string, to *Target, out chan<- Outgoing) error {
	input := &lineCounter{in: textfile.NewReader(in), line: 1}
	decoder := json.NewDecoder(input)
	var text json.RawMessage
	for isInArray := false; ; {
		hasMore := decoder.More()
		var first [1]byte
		_, _ = decoder.Buffered().Read(first[:]) // More has skipped the white space; at the end nothing is left

		if !hasMore || (!isInArray && first[0] == '[') {
			_, err := decoder.Token()
			if errors.Is(err, io.EOF) && !isInArray {
				return nil
			}
			if err != nil {
				return input.syntaxError(decoder, err)
			}
			isInArray = !isInArray
			continue
		}

		if err := decoder.Decode(&text); err != nil {
			return input.syntaxError(decoder, err)
		}
		line := input.advanceTo(decoder.InputOffset() - int64(len(text)))
		m, err := parseExported(text, protocol, to)
		if err != nil {
			return atLine(line, err)
		}

		m.line = line
		select {
		case out <- m:
		case <-ctx.Done():
			return ctx.Err()
		}
	}
}

// lineCounter passes its input on, and finds the lines of offsets in it.
type lineCounter struct {
	in     io.Reader
	offset int64 // of the first byte of ahead
	line   int   // of that byte
	ahead  bytes.Buffer
}

// Read implements io.Reader.
func (c *lineCounter) Read(p []byte) (int, error) {
	if c.ahead.Len() > 2*maxJSONMessage { // it still has the previous message
		return 0, fmt.Errorf("the message is longer than %d bytes", maxJSONMessage)
	}
	n, err := c.in.Read(p)
	c.ahead.Write(p[:n])
	return n, err
}

// advanceTo returns the line of an offset, which must not be before that of the previous call.
func (c *lineCounter) advanceTo(offset int64) int {
	passed := c.ahead.Next(int(max(offset-c.offset, 0)))
	c.line += bytes.Count(passed, []byte("\n"))
	c.offset += int64(len(passed))
	return c.line
}

// syntaxError adds the line on which the value begins that the decoder has failed to read.
func (c *lineCounter) syntaxError(decoder *json.Decoder, err error) error {
	c.advanceTo(decoder.InputOffset())
	separators := c.ahead.Len() - len(bytes.TrimLeft(c.ahead.Bytes(), ", \t\r\n"))
	if errors.Is(err, io.EOF) || errors.Is(err, io.ErrUnexpectedEOF) {
		err = errors.New("the input ends in the middle of a JSON value")
	}
	return fmt.Errorf("line %d: %w", c.advanceTo(c.offset+int64(separators)), err)
}
