// Package compresscheck verifies that this build compresses data as the stored format requires.
//
// Each replica writes its own segment files, and repair, tiering and backups identify a file by its checksum. The
// output of the compression libraries is therefore part of the format, although even a patch release of a library can
// change it. This package compresses fixed samples and compares their hashes with known ones. It misses a change that
// affects none of the samples. Snappy is left out: its output depends on the processor, so replicas never encode it.
package compresscheck

import (
	"crypto/sha256"
	"encoding/hex"
	"errors"
	"fmt"

	"github.com/trivium-mq/trivium/storage/record"
	"github.com/trivium-mq/trivium/storage/segment"
)

// encoder is a use of a compression library in which all replicas must get the same bytes.
type encoder struct {
	name     string
	module   string
	compress func(batch []byte) ([]byte, error)
	hash     string // the first 8 bytes of the SHA-256 of all compressed samples
}

const (
	compressModule = "github.com/klauspost/compress"
	lz4Module      = "github.com/pierrec/lz4"
)

// encoders returns the encoders with their expected hashes. Changing a hash changes the format; see
// docs/internals/changing-a-format.md.
func encoders() []encoder {
	var filter record.Filter
	compactWith := func(codec record.Codec) func([]byte) ([]byte, error) {
		return func(batch []byte) ([]byte, error) { return filter.Compress(batch, codec) }
	}

	return []encoder{
		{"zstd in segments", compressModule, segment.CompressBlock, "871aa9d809f4d22a"},
		{"gzip in compacted batches", compressModule, compactWith(record.Gzip), "57410171bc634335"},
		{"lz4 in compacted batches", lz4Module, compactWith(record.Lz4), "3368576e9ba5d344"},
		{"zstd in compacted batches", compressModule, compactWith(record.Zstd), "f119eb67b0def7ff"},
	}
}

// Verify returns an error that names each encoder whose output differs from the format. It does no I/O, and is safe
// for concurrent use.
func Verify() error {
	batches := samples()

	var errs []error
	for _, e := range encoders() {
		errs = append(errs, e.verify(batches))
	}
	return errors.Join(errs...)
}

func (e encoder) verify(batches [][]byte) error {
	hash := sha256.New()
	for _, batch := range batches {
		compressed, err := e.compress(batch)
		if err != nil {
			return fmt.Errorf("%s: %w", e.name, err)
		}
		hash.Write(compressed)
	}

	if got := hex.EncodeToString(hash.Sum(nil)[:8]); got != e.hash {
		return fmt.Errorf("the output of %s for %s has the hash %s, want %s", e.module, e.name, got, e.hash)
	}
	return nil
}
