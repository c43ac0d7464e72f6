// Package tlsbuffer frees the read buffers of idle TLS connections.
//
// A tls.Conn never shrinks them, so a client that has sent one large message costs about 20 KiB more for as long as it
// stays connected. crypto/tls has no API for this, so the package writes to private fields.
package tlsbuffer

import (
	"bytes"
	"crypto/tls"
	"go/version"
	"reflect"
	"runtime"
	"slices"
	"unsafe"
)

// keptBytes is the capacity up to which a buffer is kept, so that small messages cause no allocation.
const keptBytes = 1 << 10

// testedVersions are the versions of Go in which Release is enabled. Before you add one, check in its crypto/tls that
// only Read uses the three fields after the handshake. Then run this package's tests with the race detector.
var testedVersions = []string{"go1.27"}

var (
	rawInputField = findField[bytes.Buffer]("rawInput") // records from the socket
	inputField    = findField[bytes.Reader]("input")    // decrypted data, which points into rawInput
	handField     = findField[bytes.Buffer]("hand")     // handshake messages

	enabled = isTested(runtime.Version()) && rawInputField.found && inputField.found && handField.found
)

func isTested(goVersion string) bool { return slices.Contains(testedVersions, version.Lang(goVersion)) }

// Enabled reports whether Release has an effect with this version of Go.
func Enabled() bool { return enabled }

// Release frees the read buffers of c, unless they hold unread bytes. The handshake must be complete, and no Read may
// run during the call. Write and Close may.
func Release(c *tls.Conn) {
	if !enabled {
		return
	}

	rawInput, input, hand := rawInputField.of(c), inputField.of(c), handField.of(c)
	if rawInput.Len() > 0 || input.Len() > 0 || hand.Len() > 0 {
		return
	}

	if rawInput.Cap() > keptBytes {
		*rawInput = bytes.Buffer{}
		input.Reset(nil)
	}
	if hand.Cap() > keptBytes {
		*hand = bytes.Buffer{}
	}
}

// field is a private field of tls.Conn with the type T.
type field[T any] struct {
	offset uintptr
	found  bool
}

func findField[T any](name string) field[T] {
	f, ok := reflect.TypeFor[tls.Conn]().FieldByName(name)
	isDirect := ok && len(f.Index) == 1 // the offset of a promoted field is not relative to tls.Conn
	return field[T]{offset: f.Offset, found: isDirect && f.Type == reflect.TypeFor[T]()}
}

func (f field[T]) of(c *tls.Conn) *T { return (*T)(unsafe.Add(unsafe.Pointer(c), f.offset)) }
