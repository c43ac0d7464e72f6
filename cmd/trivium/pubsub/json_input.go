package pubsub

import (
	"bytes"
	"cmp"
	"context"
	"encoding/json"
	"encoding/json/jsontext"
	"errors"
	"fmt"
	"io"
	"maps"
	"slices"
	"unicode/utf8"

	"github.com/dustin/go-humanize"

	"github.com/trivium-mq/trivium/kernel"
	"github.com/trivium-mq/trivium/storage/textfile"
)

const (
	// maxJSONMessage limits the text of one message, in bytes. It leaves room for the largest payload in Base64.
	maxJSONMessage = 2 * kernel.MaxPayload
	// A control character takes escapeBytes more than in the payload, as in \u0000. Those bytes do not count.
	escapeBytes = 5
	// maxNamedFields limits the calls of Target.UnknownField.
	maxNamedFields = 100
)

var errJSONTooLong = fmt.Errorf("the message is longer than %s", humanize.IBytes(maxJSONMessage))

// ReadJSON sends the messages in a stream of JSON objects, or of arrays of them, to out. They are to be published to a
// target over a protocol. It stops at the first bad message, whose line the error names, and when ctx ends.
func ReadJSON(ctx context.Context, in io.Reader, protocol string, to *Target, out chan<- Outgoing) error {
	input := &lineCounter{in: textfile.NewReader(in), line: 1}
	decoder := jsontext.NewDecoder(input, json.DefaultOptionsV1())
	named := map[string]bool{} // the unknown fields
	for {
		kind := decoder.PeekKind()
		beginsList := kind == jsontext.KindBeginArray && decoder.StackDepth() == 0
		isAtEndOrError := kind == jsontext.KindInvalid

		if beginsList || kind == jsontext.KindEndArray || isAtEndOrError {
			_, err := decoder.ReadToken()
			if errors.Is(err, io.EOF) {
				return nil
			}
			if err != nil {
				input.advanceTo(decoder.InputOffset())
				return atLine(input.nextLine(), explainJSONError(err))
			}
			continue
		}

		e, line, err := readExported(decoder, input)
		if err != nil {
			return atLine(line, err)
		}
		m, err := e.outgoing(protocol, to)
		if err != nil {
			return atLine(line, err)
		}

		for name := range e.Others {
			if !slices.Contains(descriptiveFields, name) && !named[name] && len(named) < maxNamedFields && to.UnknownField != nil {
				named[name] = true
				to.UnknownField(line, name)
			}
		}

		m.line = line
		if err := Enqueue(ctx, out, m); err != nil {
			return err
		}
	}
}

// readExported decodes the next value, and returns the line on which it begins, also after an error.
func readExported(decoder *jsontext.Decoder, input *lineCounter) (e exported, line int, err error) {
	input.advanceTo(decoder.InputOffset())
	line = input.nextLine()
	text, err := decoder.ReadValue()
	if err != nil {
		return e, line, explainJSONError(err)
	}
	input.advanceTo(decoder.InputOffset())

	// Unmarshal would replace what is not UTF-8, which would change the message silently.
	if !utf8.Valid(text) {
		return e, line, textfile.ErrNotUTF8
	}
	if err = json.Unmarshal(text, &e); err != nil {
		return e, line, explainJSONError(withField(text, err))
	}
	return e, line, nil
}

// withField names the field of a message in the error of a type that decodes itself, which does not know it.
func withField(text []byte, err error) error {
	wrong, ok := errors.AsType[*json.UnmarshalTypeError](err)
	var values map[string]json.RawMessage
	if !ok || wrong.Field != "" || json.Unmarshal(text, &values) != nil {
		return err
	}

	for _, name := range slices.Sorted(maps.Keys(values)) {
		alone, _ := json.Marshal(map[string]json.RawMessage{name: values[name]}) // the value is valid JSON
		if wrong.Field == "" && json.Unmarshal(alone, new(exported)) != nil {
			wrong.Field = name
		}
	}
	return wrong
}

// explainJSONError rewords those errors of the decoder that speak of Go.
func explainJSONError(err error) error {
	if wrong, ok := errors.AsType[*json.UnmarshalTypeError](err); ok {
		return fmt.Errorf("%s must not be a JSON %s", cmp.Or(wrong.Field, "a message"), wrong.Value)
	}
	if errors.Is(err, io.ErrUnexpectedEOF) {
		return errors.New("the input ends in the middle of a JSON value")
	}
	if errors.Is(err, errJSONTooLong) {
		return errJSONTooLong
	}
	if syntax, ok := errors.AsType[*jsontext.SyntacticError](err); ok {
		return syntax.Err
	}
	return err
}

// lineCounter passes its input on, and finds the lines of offsets in it.
type lineCounter struct {
	in      io.Reader
	offset  int64 // of the first byte of ahead
	line    int   // of that byte
	ahead   bytes.Buffer
	escapes int // about the number of escape sequences in ahead
}

// Read implements io.Reader.
func (c *lineCounter) Read(p []byte) (int, error) {
	if c.ahead.Len()-escapeBytes*min(c.escapes, kernel.MaxPayload) > maxJSONMessage {
		return 0, errJSONTooLong
	}
	n, err := c.in.Read(p)
	c.ahead.Write(p[:n])
	c.escapes += bytes.Count(p[:n], []byte(`\`))
	return n, err
}

// advanceTo skips the input up to an offset, and counts its lines.
func (c *lineCounter) advanceTo(offset int64) {
	passed := c.ahead.Next(int(max(offset-c.offset, 0)))
	c.line += bytes.Count(passed, []byte("\n"))
	c.escapes -= bytes.Count(passed, []byte(`\`))
	c.offset += int64(len(passed))
}

// nextLine moves on to the beginning of the next value, and returns its line.
func (c *lineCounter) nextLine() int {
	separators := c.ahead.Len() - len(bytes.TrimLeft(c.ahead.Bytes(), ", \t\r\n"))
	c.advanceTo(c.offset + int64(separators))
	return c.line
}
