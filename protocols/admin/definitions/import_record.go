package definitions

import (
	"bytes"
	"crypto/pbkdf2"
	"crypto/rand"
	"crypto/sha256"
	"encoding/json"
	"maps"
	"slices"
)

const (
	recordSaltSize = 16
	digestSize     = 8
	// secretIterations makes a guess at a password in a record cost eight times as much as one at its SCRAM keys.
	secretIterations = 32768
)

// digest stands for a part of a file in an importRecord.
type digest [digestSize]byte

// importRecord remembers a file, so that the next start can tell an edit of the file from an operator's change of the
// cluster. The cluster has one for the file that was imported last, and each node one for the file of its own last start.
// It holds only salted digests. docs/internals/formats/catalog.md has its format.
type importRecord struct {
	salt  []byte
	file  digest // of the whole content; zero if some of its parts are left out
	parts map[digest]bool
}

// parseImportRecord decodes a record. If value is none, ok is false, and the record is empty and has a new salt.
func parseImportRecord(value []byte) (r importRecord, ok bool) {
	r.parts = map[digest]bool{}
	if len(value) < recordSaltSize+digestSize || len(value)%digestSize != 0 {
		r.salt = make([]byte, recordSaltSize)
		_, _ = rand.Read(r.salt) // never fails
		return r, false
	}

	r.salt = value[:recordSaltSize]
	r.file = digest(value[recordSaltSize:])
	for part := range slices.Chunk(value[recordSaltSize+digestSize:], digestSize) {
		r.parts[digest(part)] = true
	}
	return r, true
}

func (r *importRecord) encode() []byte {
	value := slices.Concat(r.salt, r.file[:])
	for _, part := range slices.SortedFunc(maps.Keys(r.parts), func(a, b digest) int { return bytes.Compare(a[:], b[:]) }) {
		value = append(value, part[:]...)
	}
	return value
}

// without returns a copy that lacks some parts, so that a later start takes those for edits.
func (r *importRecord) without(parts ...digest) importRecord {
	rest := importRecord{salt: r.salt, file: r.file, parts: maps.Clone(r.parts)}
	for _, part := range parts {
		rest.file = digest{}
		delete(rest.parts, part)
	}
	return rest
}

// digestOf returns the digest of values that hold no password in clear.
func (r *importRecord) digestOf(values ...any) digest {
	sum := sha256.Sum256(slices.Concat(r.salt, canonicalJSON(values)))
	return digest(sum[:])
}

// slowDigestOf returns the digest of a text that may hold a password in clear. It takes some milliseconds.
func (r *importRecord) slowDigestOf(text []byte) digest {
	key, _ := pbkdf2.Key(sha256.New, string(text), r.salt, secretIterations, sha256.Size) // the sizes are valid
	return digest(key)
}

// canonicalJSON encodes strings, lists and maps without spaces, and with sorted keys.
func canonicalJSON(values []any) []byte {
	text, _ := json.Marshal(values) // they were decoded from JSON
	return text
}
