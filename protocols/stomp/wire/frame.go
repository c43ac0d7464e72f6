// Package wire is Trivium's codec for the frames of STOMP 1.0 to 1.2 (https://stomp.github.io/stomp-specification-1.2.html).
//
// A frame is a command on a line of its own, headers of the form name:value, an empty line, a body and a NUL byte. The
// command, the headers and the empty line together are called its head. A line break between frames is a heart-beat.
//
// Like RabbitMQ, the codec escapes headers in all versions, although STOMP 1.0 has no escapes.
package wire

import (
	"bytes"
	"errors"
	"fmt"
	"math"
	"slices"
	"strconv"
	"strings"
)

// Heartbeat is what a peer sends when it has no frame to send.
const Heartbeat = "\n"

// The errors for bad input wrap one of these. The input cannot be read any further after them.
var (
	ErrMalformed = errors.New("malformed frame")
	ErrTooLarge  = errors.New("frame too large")
)

// Header is a header without its escapes.
type Header struct{ Name, Value string }

// Frame is a parsed frame. Its strings are parts of one copy of the head, so a string that is kept keeps the whole head.
type Frame struct {
	Command string
	Headers []Header // in their order on the wire, with any repetitions
	Body    []byte
	Size    int // bytes on the wire
}

// Lookup returns the value of a header. If the header is repeated, the first one counts.
func (f *Frame) Lookup(name string) (value string, ok bool) {
	for _, h := range f.Headers {
		if h.Name == name {
			return h.Value, true
		}
	}
	return "", false
}

// Has reports whether the frame has a header, which may be empty.
func (f *Frame) Has(name string) bool {
	_, ok := f.Lookup(name)
	return ok
}

// Get returns the value of a header, or "" if it is missing.
func (f *Frame) Get(name string) string {
	value, _ := f.Lookup(name)
	return value
}

// Bool returns the value of a header that is true or false, in any case. It returns fallback for any other value.
func (f *Frame) Bool(name string, fallback bool) bool {
	if fallback {
		return !strings.EqualFold(f.Get(name), "false")
	}
	return strings.EqualFold(f.Get(name), "true")
}

// IsConnect reports whether the frame is a login, for which there are two commands.
func (f *Frame) IsConnect() bool { return f.Command == "CONNECT" || f.Command == "STOMP" }

// Clone returns a copy that stays valid when the next frame is read.
func (f *Frame) Clone() *Frame {
	return &Frame{Command: f.Command, Headers: slices.Clone(f.Headers), Body: bytes.Clone(f.Body), Size: f.Size}
}

// Memory estimates the bytes that a clone holds. The head counts twice, because a header with an escape is a second copy.
func (f *Frame) Memory() int {
	const frameBytes, headerBytes = 128, 32
	return frameBytes + headerBytes*len(f.Headers) + 2*(f.Size-len(f.Body)) + len(f.Body)
}

// unescaper leaves an undefined escape as it is. Clients of STOMP 1.0 send backslashes without escaping them.
var unescaper = strings.NewReplacer(`\\`, `\`, `\c`, ":", `\n`, "\n", `\r`, "\r")

// parseHead sets the command and the headers. Its errors quote nothing, because the head may hold a password.
func (f *Frame) parseHead(head string, maxHeaders int) error {
	command, lines, _ := strings.Cut(head, "\n")
	f.Command = strings.TrimSuffix(command, "\r")
	f.Headers = f.Headers[:0]
	if strings.IndexByte(head, 0) >= 0 {
		return fmt.Errorf("%w: a NUL byte precedes the empty line that ends the headers", ErrMalformed)
	}

	for line := range strings.Lines(lines) {
		line = strings.TrimSuffix(strings.TrimSuffix(line, "\n"), "\r")
		name, value, hasColon := strings.Cut(line, ":")
		switch {
		case line == "":
			return nil
		case !hasColon:
			return fmt.Errorf("%w: header %d has no colon", ErrMalformed, len(f.Headers)+1)
		case len(f.Headers) == maxHeaders:
			return fmt.Errorf("%w: it has more than %d headers", ErrTooLarge, maxHeaders)
		case f.Command != "CONNECT" && strings.Contains(line, `\`): // CONNECT has no escapes in any version
			name = unescaper.Replace(name)
			value = unescaper.Replace(value)
		}
		f.Headers = append(f.Headers, Header{name, value})
	}
	return nil
}

// endOfHead returns the length of b up to and including its first empty line, or -1 if it has none. It stops at a NUL
// too, so that a frame without the empty line is refused and not waited for.
func endOfHead(b []byte) int {
	for i, c := range b {
		if c == 0 {
			return i + 1
		}
		if c == '\n' && (bytes.HasSuffix(b[:i], []byte("\n")) || bytes.HasSuffix(b[:i], []byte("\n\r"))) {
			return i + 1
		}
	}
	return -1
}

// betweenFrames holds the bytes that are skipped before a frame.
const betweenFrames = "\r\n\x00"

// FirstMessage is the listener.FirstMessage of STOMP, which is the head of the CONNECT frame.
func FirstMessage(received []byte) int {
	if endOfHead(bytes.TrimLeft(received, betweenFrames)) >= 0 {
		return 0
	}
	return len(received) + 1
}

// AppendHeader appends a header to a frame whose command has been appended. No name or value can end the line or the
// frame: line breaks are escaped, and NUL, which has no escape, becomes U+FFFD.
func AppendHeader[N, V string | []byte](b []byte, name N, value V) []byte {
	b = appendEscaped(b, name)
	b = append(b, ':')
	b = appendEscaped(b, value)
	return append(b, '\n')
}

func appendEscaped[T string | []byte](b []byte, text T) []byte {
	for i := range len(text) {
		switch c := text[i]; c {
		case '\\':
			b = append(b, `\\`...)
		case ':':
			b = append(b, `\c`...)
		case '\n':
			b = append(b, `\n`...)
		case '\r':
			b = append(b, `\r`...)
		case 0:
			b = append(b, "\uFFFD"...)
		default:
			b = append(b, c)
		}
	}
	return b
}

// frameEnd follows each body. The line break is optional, but clients that read by lines need it.
const frameEnd = "\x00\n"

// AppendBody ends a frame whose headers have been appended. It adds content-length, which the caller must not append.
func AppendBody[T string | []byte](b []byte, body T) []byte {
	if len(body) > 0 {
		b = append(b, "content-length:"...)
		b = strconv.AppendInt(b, int64(len(body)), 10)
		b = append(b, '\n')
	}

	b = append(b, '\n')
	b = append(b, body...)
	return append(b, frameEnd...)
}

// AppendFrame appends a whole frame. headers holds pairs of a name and a value.
func AppendFrame(b []byte, command, body string, headers ...string) []byte {
	b = append(b, command...)
	b = append(b, '\n')
	for i := 0; i < len(headers); i += 2 {
		b = AppendHeader(b, headers[i], headers[i+1])
	}
	return AppendBody(b, body)
}

// OutputLength returns the length of the first frame or heart-beat in output. It is not for input: output must not be
// empty, and must consist of heart-beats and of frames that AppendBody has ended.
func OutputLength(output []byte) int {
	if output[0] == '\n' {
		return len(Heartbeat)
	}

	head := bytes.Index(output, []byte("\n\n"))
	lastLine := output[bytes.LastIndexByte(output[:head], '\n')+1 : head]
	body := 0
	if digits, ok := bytes.CutPrefix(lastLine, []byte("content-length:")); ok {
		body, _ = strconv.Atoi(string(digits)) // AppendBody has written them
	}
	return head + len("\n\n") + body + len(frameEnd)
}

// ParseOutput parses the first frame in output, under the rules of OutputLength. A heart-beat has no command.
func ParseOutput(output []byte) Frame {
	f := Frame{Size: OutputLength(output)}
	if f.Size > len(Heartbeat) {
		head := endOfHead(output)
		_ = f.parseHead(string(output[:head]), math.MaxInt) // output is well-formed
		f.Body = output[head : f.Size-len(frameEnd)]
	}
	return f
}
