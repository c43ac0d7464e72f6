package wire

import (
	"bytes"
	"errors"
	"io"
	"reflect"
	"slices"
	"strings"
	"testing"
	"testing/iotest"

	"github.com/trivium-mq/trivium/integration/support/cost"
)

// countedMemory is a Memory that records what a Reader holds.
type countedMemory struct{ held, peak int }

func (m *countedMemory) Grow(b []byte, size, _ int) ([]byte, error) {
	m.held = size
	m.peak = max(m.peak, size)
	return append(make([]byte, 0, size), b...), nil
}

func (m *countedMemory) Free([]byte) { m.held = 0 }

// readAll returns clones of all frames, and the error that ends them.
func readAll(r *Reader) (frames []*Frame, err error) {
	for {
		f, err := r.Next()
		if err != nil {
			return frames, err
		}
		frames = append(frames, f.Clone())
	}
}

func newReader(source io.Reader) *Reader {
	return &Reader{Source: source, Limits: Limits{MaxHeaders: 1000, MaxHead: 128 << 10, MaxBody: 1 << 20}, Memory: new(countedMemory)}
}

func TestFramesAreParsed(t *testing.T) {
	for input, want := range map[string]struct {
		headers []Header
		body    string
	}{
		"SEND\n\n\x00": {},
		"\n\r\n\x00SEND\r\na:b\r\n\r\nx\r\n\x00\n":  {[]Header{{"a", "b"}}, "x\r\n"},
		"SEND\na:1\na:2\n: \nb:c:d\n\n\x00":         {[]Header{{"a", "1"}, {"a", "2"}, {"", " "}, {"b", "c:d"}}, ""},
		`SEND` + "\n" + `\c\\n:\n\r\t` + "\n\n\x00": {[]Header{{`:\n`, "\n\r\\t"}}, ""},
		"CONNECT\npasscode:a\\cb\n\n\x00":           {[]Header{{"passcode", `a\cb`}}, ""},
		"SEND\ncontent-length:3\n\n\x00\n\x00\x00":  {[]Header{{"content-length", "3"}}, "\x00\n\x00"},
		"SEND\ncontent-length:false\n\nx\x00":       {[]Header{{"content-length", "false"}}, "x"},
	} {
		frames, err := readAll(newReader(strings.NewReader(input)))
		if err != io.EOF || len(frames) != 1 {
			t.Fatalf("%q: got %d frames and %v, want one and EOF", input, len(frames), err)
		}
		if f := frames[0]; !slices.Equal(f.Headers, want.headers) || string(f.Body) != want.body {
			t.Errorf("%q: got %q and the body %q, want %q and %q", input, f.Headers, f.Body, want.headers, want.body)
		}
	}
}

func TestBadInputIsRefusedWithoutQuotingIt(t *testing.T) {
	for input, want := range map[string]error{
		"SEND\nsecret\n\n\x00":                             ErrMalformed,
		"SEND\na:secret\x00":                               ErrMalformed,
		"SEND\ncontent-length:1\n\nsecret\x00":             ErrMalformed,
		"SEND\ncontent-length:1048577\n\n":                 ErrTooLarge,
		"SEND\ncontent-length:99999999999999999999\n\n":    ErrTooLarge,
		"SEND\n" + strings.Repeat("a:\n", 1001) + "\n":     ErrTooLarge,
		"SEND\na:" + strings.Repeat("secret", 1<<20):       ErrTooLarge,
		"SEND\n\n" + strings.Repeat("x", 1<<20+1) + "\x00": ErrTooLarge,
	} {
		_, err := readAll(newReader(strings.NewReader(input)))
		if !errors.Is(err, want) || strings.Contains(err.Error(), "secret") {
			t.Errorf("%.40q: got %v, want %v without the input", input, err, want)
		}
	}
}

func TestMemoryFollowsTheBytesReceived(t *testing.T) {
	head := "SEND\ncontent-length:1048576\n\n"
	r := newReader(strings.NewReader(head + strings.Repeat("x", 100<<10)))
	_, _ = readAll(r) // the input ends within the frame
	if peak := r.Memory.(*countedMemory).peak; peak > 400<<10 {
		t.Errorf("after 100 KiB of a large frame: got a buffer of %d bytes, want at most four times the input", peak)
	}

	r = newReader(strings.NewReader(head + strings.Repeat("x", 1<<20) + "\x00" + strings.Repeat("SEND\n\n\x00", 20_000)))
	frames, err := readAll(r)
	if held := r.Memory.(*countedMemory).held; len(frames) != 20_001 || err != io.EOF || held != 0 {
		t.Errorf("after a large frame: got %d frames, %v and %d bytes held, want 20001, EOF and 0", len(frames), err, held)
	}
}

func TestBufferDoesNotExceedTheLargestFrame(t *testing.T) {
	limits := Limits{MaxHeaders: 1, MaxHead: 20_000, MaxBody: 100}
	r := &Reader{Source: strings.NewReader(strings.Repeat(Heartbeat, 1<<20)), Limits: limits}

	_, _ = readAll(r) // the input has no frame

	if got, want := r.BufferSize(), limits.MaxHead+limits.MaxBody+1; got > want {
		t.Errorf("after a flood of heart-beats: got a buffer of %d bytes, want at most %d", got, want)
	}
}

func TestFirstMessageEndsWithTheHead(t *testing.T) {
	for received, want := range map[string]bool{
		"\n\n":                 false,
		"CONNECT\nlogin:a\n":   false,
		"CONNECT\nlogin:a\n\n": true,
		"\x16\x03\x01\x02\x00": true, // TLS
	} {
		if got := FirstMessage([]byte(received)) <= len(received); got != want {
			t.Errorf("%q is complete: got %v, want %v", received, got, want)
		}
	}
}

// FuzzReader checks that the frames do not depend on how the input is split, that the limits hold, and that the work is
// proportional to the input.
func FuzzReader(f *testing.F) {
	f.Add([]byte("CONNECT\r\nlogin:a\r\n\r\n\x00\nSEND\na\\c:b\\n\ncontent-length:2\n\n\x00\x00\x00"))
	f.Add([]byte("SEND\n\n" + strings.Repeat("x", 65) + "\x00"))
	f.Add([]byte("A\n\r\n\x00B\n\r\r\n\n\x00"))

	f.Fuzz(func(t *testing.T, input []byte) {
		cost.Check(t, len(input), 200, func() { _, _ = readAll(newReader(bytes.NewReader(input))) })

		const limit = 64
		limits := Limits{MaxHeaders: 8, MaxHead: limit, MaxBody: limit}
		whole, wholeErr := readAll(&Reader{Source: bytes.NewReader(input), Limits: limits})
		split, splitErr := readAll(&Reader{Source: iotest.OneByteReader(bytes.NewReader(input)), Limits: limits})

		if !reflect.DeepEqual(whole, split) || wholeErr.Error() != splitErr.Error() {
			t.Fatalf("byte by byte: got %v and %v, want %v and %v", split, splitErr, whole, wholeErr)
		}
		for _, frame := range whole {
			if len(frame.Body) > limit || frame.Size-len(frame.Body) > limit+1 {
				t.Fatalf("got a frame of %d bytes with a body of %d, want both parts within %d", frame.Size, len(frame.Body), limit)
			}
		}
	})
}

// FuzzOutput checks that no header or body changes where a frame ends.
func FuzzOutput(f *testing.F) {
	f.Add("a", "b", "")
	f.Add("\n\ncontent-length", "9\x00\r\n\nERROR\n\n\x00", "\x00\n\ncontent-length:1\n")

	f.Fuzz(func(t *testing.T, name, value, body string) {
		if name == "content-length" || len(name)+len(value)+len(body) > 10_000 {
			t.Skip("the caller must not append that header, and the test's reader has limits")
		}
		frame := AppendFrame(nil, "MESSAGE", body, name, value)
		output := slices.Concat(frame, []byte(Heartbeat), frame)

		frames, err := readAll(newReader(bytes.NewReader(output)))
		if err != io.EOF || len(frames) != 2 {
			t.Fatalf("got %d frames and %v, want two and EOF", len(frames), err)
		}
		want := Header{strings.ReplaceAll(name, "\x00", "\uFFFD"), strings.ReplaceAll(value, "\x00", "\uFFFD")}
		for _, got := range []Frame{*frames[1], ParseOutput(output)} {
			if got.Headers[0] != want || string(got.Body) != body {
				t.Errorf("got %q and the body %q, want %q and %q", got.Headers, got.Body, want, body)
			}
		}
		if got := OutputLength(output); got != len(frame) {
			t.Errorf("OutputLength: got %d, want %d", got, len(frame))
		}
	})
}
