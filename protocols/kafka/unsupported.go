package kafka

import (
	"bytes"
	"fmt"
	"reflect"

	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kmsg"
)

// refuseUnsupported answers a request whose API or version is not supported with UNSUPPORTED_VERSION. If
// its response has no error code for the whole request, it returns the error that closes the connection.
// The request is not decoded.
func (c *conn) refuseUnsupported(h header) error {
	reason := fmt.Sprintf("%s version %d is not supported", apiName(h.key), h.version)
	resp := errorResponse(h, kerr.UnsupportedVersion.Code, reason)
	if resp == nil {
		return fmt.Errorf("%w: %s", errFrame, reason)
	}
	if err := c.requireLogin(h.key); err != nil {
		return err
	}

	r, err := c.queue(h)
	if err != nil {
		return err
	}
	r.send(resp)
	return nil
}

// errorResponse returns the response that fails a whole request, or nil if its version has none.
func errorResponse(h header, code int16, reason string) kmsg.Response {
	resp := kmsg.ResponseForKey(h.key)
	if resp == nil || h.version < 0 || h.version > resp.MaxVersion() {
		return nil
	}
	resp.SetVersion(h.version)

	fields := reflect.ValueOf(resp).Elem()
	codeField := fields.FieldByName("ErrorCode")
	if codeField.Kind() != reflect.Int16 {
		return nil
	}

	success := resp.AppendTo(nil)
	codeField.SetInt(int64(code))
	if bytes.Equal(resp.AppendTo(nil), success) { // this version does not encode the field
		return nil
	}
	if text := fields.FieldByName("ErrorMessage"); text.Kind() == reflect.Pointer {
		text.Set(reflect.ValueOf(&reason))
	}
	return resp
}
