// Package textfile reads the text files that people write, such as settings, passwords and certificates. Notepad and
// PowerShell may save a file with a byte order mark, in UTF-8 or UTF-16. Such a file is converted to UTF-8 without the
// mark, and any other file is left as it is.
package textfile

import (
	"bytes"
	"crypto/tls"
	"errors"
	"fmt"
	"io"
	"os"
	"unicode/utf8"

	"golang.org/x/text/encoding/unicode"
	"golang.org/x/text/transform"
)

func decoder() transform.Transformer { return unicode.BOMOverride(transform.Nop) }

// Decode returns the text in the content of a file. The result is a copy.
func Decode(content []byte) []byte {
	text, _, _ := transform.Bytes(decoder(), content) // invalid UTF-16 becomes U+FFFD, and is no error
	return text
}

// ErrNotUTF8 is the error for a text in another encoding, such as Windows-1252.
var ErrNotUTF8 = errors.New("the text is not UTF-8; save it as UTF-8")

// DecodeStrictly is Decode for a text that must be UTF-8, because a parser would replace what is not. The error wraps
// ErrNotUTF8, and names the line.
func DecodeStrictly(content []byte) ([]byte, error) {
	text := Decode(content)
	if utf8.Valid(text) {
		return text, nil
	}

	number := 1
	for line := range bytes.Lines(text) {
		if !utf8.Valid(line) {
			break
		}
		number++
	}
	return nil, fmt.Errorf("line %d: %w", number, ErrNotUTF8)
}

// NewReader returns a reader of the text in r.
func NewReader(r io.Reader) io.Reader { return transform.NewReader(r, decoder()) }

// Read returns the text in a file. Its errors are those of os.ReadFile.
func Read(path string) ([]byte, error) {
	content, err := os.ReadFile(path)
	if err != nil {
		return nil, err
	}
	return Decode(content), nil
}

// ReadKeyPair is tls.LoadX509KeyPair for PEM files that may have a byte order mark.
func ReadKeyPair(certFile, keyFile string) (tls.Certificate, error) {
	cert, err := Read(certFile)
	if err != nil {
		return tls.Certificate{}, err
	}
	key, err := Read(keyFile)
	if err != nil {
		return tls.Certificate{}, err
	}
	return tls.X509KeyPair(cert, key)
}
