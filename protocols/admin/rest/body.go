package rest

import (
	"bytes"
	"errors"
	"fmt"
	"io"
	"net/http"
	"os"
	"time"

	"github.com/trivium-mq/trivium/kernel/rules/account"
	"github.com/trivium-mq/trivium/storage/textfile"
)

const (
	// smallBody is the size in bytes up to which a body needs no extra memory reservation. It is also the default limit
	// on the body of an operation.
	smallBody = 64 << 10
	// LargestBody is the highest limit that an operation may have, in bytes.
	LargestBody = 64 << 20
)

const (
	// bodyChunkTimeout is how long a large body may take for each 64 KiB.
	bodyChunkTimeout = 2 * time.Second
	// bodyCopies is how many copies of a body are in memory: as read, as decoded and as converted.
	bodyCopies = 3
)

// ReadBody reads a request body of up to limit bytes. Before it reads a body that exceeds
// smallBody, it reserves memory for it and for values of up to decoded bytes.
func (q *Request) ReadBody(limit, decoded int64) ([]byte, error) {
	length := q.r.ContentLength
	if length > limit {
		return nil, bodyError(&http.MaxBytesError{Limit: limit})
	}

	body := http.MaxBytesReader(q.w, q.r.Body, limit)
	var raw bytes.Buffer
	if length > smallBody {
		if err := q.Reserve(bodyCopies*length + decoded); err != nil {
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
		if err := q.Charge(bodyCopies*limit + decoded); err != nil { // the length is unknown
			return nil, err
		}
	}

	if err := q.copyBody(&raw, body); err != nil {
		return nil, bodyError(err)
	}
	return raw.Bytes(), nil
}

// ReadText is ReadBody for a text, which curl sends as its file was saved. The result is UTF-8.
func (q *Request) ReadText(limit, decoded int64) ([]byte, error) {
	raw, err := q.ReadBody(limit, decoded)
	if err != nil {
		return nil, err
	}
	if raw, err = textfile.DecodeStrictly(raw); err != nil {
		return nil, BadRequest(err.Error())
	}
	return raw, nil
}

// copyBody copies the remainder of a large body, with a deadline for each chunk.
func (q *Request) copyBody(to io.Writer, body io.Reader) error {
	control := http.NewResponseController(q.w)
	end := time.Now().Add(ReadTimeout)
	for {
		step := time.Now().Add(bodyChunkTimeout)
		if step.After(end) {
			step = end
		}
		if err := control.SetReadDeadline(step); err != nil {
			return err
		}

		_, err := io.CopyN(to, body, smallBody)
		if err == io.EOF {
			// Extend both deadlines, which started with the request. net/http keeps
			// reading to detect a disconnect.
			later := time.Now().Add(WriteTimeout)
			return errors.Join(control.SetReadDeadline(later), control.SetWriteDeadline(later))
		}
		if err != nil {
			return err
		}
	}
}

// refuse sends an error. It then discards the rest of a large body if the user has logged in, because most clients do
// not read a response before they have written the request.
func (q *Request) refuse(e *Error) {
	control := http.NewResponseController(q.w)
	large := q.r.ContentLength > smallBody || q.r.ContentLength < 0
	if !large || q.user == "" || control.EnableFullDuplex() != nil {
		WriteError(q.w, e)
		return
	}

	q.w.Header().Set("Connection", "close")
	WriteError(q.w, e)
	if control.Flush() == nil {
		_ = q.copyBody(io.Discard, io.LimitReader(q.r.Body, 2*LargestBody)) // the connection is closed anyway
	}
}

// bodyError converts a failure to read the request body into an API error.
func bodyError(err error) error {
	if large, ok := errors.AsType[*http.MaxBytesError](err); ok {
		return tooLarge("request body exceeds the limit of %d bytes", large.Limit)
	}
	if errors.Is(err, os.ErrDeadlineExceeded) || errors.Is(err, account.ErrSlowHolder) { // clients do not repeat a request after 400
		return NewError(http.StatusRequestTimeout, "request_timeout", "the request body did not arrive in time")
	}
	return BadRequest("failed to read the request body")
}

func tooLarge(format string, args ...any) error {
	return NewError(http.StatusRequestEntityTooLarge, "bad_request", fmt.Sprintf(format, args...))
}
