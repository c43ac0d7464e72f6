package admin

import (
	"bytes"
	"errors"
	"fmt"
	"io"
	"net/http"
	"os"
	"time"

	"github.com/trivium-mq/trivium/kernel/broker/definitions"
)

// Request body limits, in bytes.
const (
	smallBody       = 64 << 10
	publishLimit    = 32 << 20
	definitionsBody = 64 << 20
)

const (
	// bodyChunkTimeout is how long a large body may take for each 64 KiB.
	bodyChunkTimeout = 2 * time.Second
	// bodyCopies is how often the text of a body is in memory: as read, as decoded and as converted.
	bodyCopies = 3

	// The estimated memory of a decoded JSON object and of any other value, without text.
	objectBytes = 384
	valueBytes  = 64
	// maxDecoded limits that memory for all bodies but definitions.
	maxDecoded = 16 << 20
	// maxDepth limits the nesting of JSON. It exceeds that of AMQP tables.
	maxDepth = 128
)

// read decodes the request body, a JSON object of up to smallBody bytes, into v. An empty body
// leaves v unchanged.
func (c *call) read(v any) error {
	raw, err := c.readBody(smallBody, maxDecoded)
	if err != nil {
		return err
	}
	return c.decode(raw, maxDecoded, v)
}

// decode decodes raw into v if its values need at most limit bytes, and charges for them.
func (c *call) decode(raw []byte, limit int64, v any) error {
	size, err := decodedSize(raw)
	if err != nil {
		return err
	}
	if size > limit {
		return tooLarge("request body has too many JSON values: decoded they need %d bytes (limit %d)", size, limit)
	}
	if err := c.charge(bodyCopies*int64(len(raw)) + size); err != nil {
		return err
	}
	return definitions.Decode(raw, v)
}

// decodedSize estimates the memory of the values in a JSON text, which need not be valid. It
// refuses deep nesting.
func decodedSize(raw []byte) (size int64, err error) {
	depth := 0
	inString := false
	for i := 0; i < len(raw); i++ {
		switch b := raw[i]; {
		case b == '"':
			inString = !inString
		case b == '\\':
			i++
		case inString:
		case b == ',':
			size += valueBytes
		case b == '{':
			size += objectBytes
			depth++
		case b == '[':
			size += valueBytes
			depth++
		case b == '}' || b == ']':
			depth--
		}
		if depth > maxDepth {
			return 0, badRequest(fmt.Sprintf("JSON nesting exceeds the limit of %d levels", maxDepth))
		}
	}
	return size, nil
}

// readBody reads a request body of up to limit bytes. Before it reads a body that exceeds
// smallBody, it reserves memory for it and for values of up to decoded bytes.
func (c *call) readBody(limit, decoded int64) ([]byte, error) {
	length := c.r.ContentLength
	if length > limit {
		return nil, bodyError(&http.MaxBytesError{Limit: limit})
	}

	body := http.MaxBytesReader(c.w, c.r.Body, limit)
	var raw bytes.Buffer
	if length > smallBody {
		if err := c.reserve(bodyCopies*length + decoded); err != nil {
			return nil, err
		}
		raw.Grow(int(length) + bytes.MinRead)
	} else {
		_, err := io.CopyN(&raw, body, smallBody+1)
		if err == io.EOF {
			return raw.Bytes(), nil
		}
		if err != nil {
			return nil, bodyError(err)
		}
		if err := c.charge(bodyCopies*limit + decoded); err != nil { // the length is unknown
			return nil, err
		}
	}

	if err := c.copyBody(&raw, body); err != nil {
		return nil, bodyError(err)
	}
	return raw.Bytes(), nil
}

// copyBody copies the remainder of a large body, with a deadline for each chunk. A publish has none but
// readTimeout, because a device may have a slow link, and tenantShares limits what such uploads hold.
func (c *call) copyBody(to io.Writer, body io.Reader) error {
	control := http.NewResponseController(c.w)
	end := time.Now().Add(readTimeout)
	for {
		step := time.Now().Add(bodyChunkTimeout)
		if step.After(end) || c.publishesTo != "" {
			step = end
		}
		if err := control.SetReadDeadline(step); err != nil {
			return err
		}

		_, err := io.CopyN(to, body, smallBody)
		if err == io.EOF {
			// Extend both deadlines, which started with the request. net/http keeps
			// reading to detect a disconnect.
			later := time.Now().Add(writeTimeout)
			return errors.Join(control.SetReadDeadline(later), control.SetWriteDeadline(later))
		}
		if err != nil {
			return err
		}
	}
}

// refuse sends err as the response. It then discards what a known user still sends of a large
// body, because most clients do not read a response before they have written the request.
func (c *call) refuse(err error) {
	control := http.NewResponseController(c.w)
	large := c.r.ContentLength > smallBody || c.r.ContentLength < 0
	if !large || c.user.Name == "" || control.EnableFullDuplex() != nil {
		c.writeError(err)
		return
	}
	c.w.Header().Set("Connection", "close")
	c.writeError(err)
	if control.Flush() == nil {
		_ = c.copyBody(io.Discard, io.LimitReader(c.r.Body, 2*definitionsBody)) // the connection is closed anyway
	}
}

// bodyError converts a failure to read the request body into an API error.
func bodyError(err error) error {
	if large, ok := errors.AsType[*http.MaxBytesError](err); ok {
		return tooLarge("request body exceeds the limit of %d bytes", large.Limit)
	}
	if errors.Is(err, os.ErrDeadlineExceeded) { // clients do not repeat a request after 400
		return &apiError{http.StatusRequestTimeout, "request_timeout", "the request body did not arrive in time"}
	}
	return badRequest("failed to read the request body")
}

func tooLarge(format string, args ...any) error {
	return &apiError{http.StatusRequestEntityTooLarge, "bad_request", fmt.Sprintf(format, args...)}
}
