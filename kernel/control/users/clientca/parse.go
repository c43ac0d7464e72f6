package clientca

import (
	"bytes"
	"crypto/x509"
	"encoding/pem"
	"errors"
	"fmt"
	"math/big"
	"slices"
	"time"
)

// revocations are the lists of one issuer in one file. They are immutable once loaded.
type revocations struct {
	serials    map[string]struct{} // see serialOf
	thisUpdate time.Time           // the latest
	nextUpdate time.Time           // the earliest, or zero
	number     *big.Int            // the highest
}

func serialOf(n *big.Int) string { return string(n.Bytes()) }

// pemBlocks returns the contents of the blocks of one type. Package pem skips a damaged block, such
// as the last one of a file that is being written, which is an error here.
func pemBlocks(content []byte, kind string) (blocks [][]byte, err error) {
	for block, rest := pem.Decode(content); block != nil; block, rest = pem.Decode(rest) {
		if block.Type == kind {
			blocks = append(blocks, block.Bytes)
		}
	}
	if len(blocks) != bytes.Count(content, []byte("-----BEGIN "+kind+"-----")) {
		return nil, errors.New("a PEM block is damaged")
	}
	return blocks, nil
}

func (f *file) parseCertificates(content []byte) error {
	blocks, err := pemBlocks(content, "CERTIFICATE")
	if err != nil {
		return err
	}
	certificates, err := x509.ParseCertificates(slices.Concat(blocks...))
	if err != nil {
		return err
	}
	if len(certificates) == 0 {
		return errors.New("the file contains no certificate")
	}
	f.certificates = certificates
	return nil
}

// parseLists replaces the file's lists, unless that would lose a list of one of the issuers or
// replace it with an older one.
func (f *file) parseLists(content []byte, issuers []*x509.Certificate) error {
	blocks, err := pemBlocks(content, "X509 CRL")
	if err != nil {
		return err
	}

	// A file without PEM blocks holds one list in DER.
	if blocks == nil {
		blocks = [][]byte{content}
	}
	lists := make(map[string]*revocations)
	for _, der := range blocks {
		list, err := x509.ParseRevocationList(der)
		if err != nil {
			return fmt.Errorf("not a version 2 revocation list in PEM or DER: %w", err)
		}

		i := slices.IndexFunc(issuers, func(c *x509.Certificate) bool { return list.CheckSignatureFrom(c) == nil })
		if i < 0 {
			return fmt.Errorf("the revocation list of %s is not signed by a certificate in the CA's file", list.Issuer)
		}

		key := keyOf(issuers[i])
		if lists[key] == nil {
			lists[key] = &revocations{serials: make(map[string]struct{}), number: new(big.Int)}
		}
		lists[key].add(list)
	}

	// Losing a list, or going back to an older one, would make revoked certificates valid again.
	for _, c := range issuers {
		switch old, next := f.lists[keyOf(c)], lists[keyOf(c)]; {
		case old == nil:
		case next == nil:
			return fmt.Errorf("the revocation list of %s is missing", c.Subject)
		case next.olderThan(old):
			return fmt.Errorf("the revocation list of %s is older than the one in use", c.Subject)
		}
	}
	f.lists = lists
	return nil
}

// reasonRemoveFromCRL marks an entry of a delta list that is not revoked (RFC 5280 section 5.3.1).
const reasonRemoveFromCRL = 8

func (r *revocations) add(list *x509.RevocationList) {
	for _, e := range list.RevokedCertificateEntries {
		if e.ReasonCode != reasonRemoveFromCRL {
			r.serials[serialOf(e.SerialNumber)] = struct{}{}
		}
	}
	if list.ThisUpdate.After(r.thisUpdate) {
		r.thisUpdate = list.ThisUpdate
	}
	r.nextUpdate = earlier(r.nextUpdate, list.NextUpdate)
	if list.Number != nil && list.Number.Cmp(r.number) > 0 {
		r.number = list.Number
	}
}

// olderThan reports whether r was issued before other. CRL numbers decide only between lists from the same second, so
// that a CA that was restored from a backup, and so has lower numbers, can still revoke.
func (r *revocations) olderThan(other *revocations) bool {
	if r.thisUpdate.Equal(other.thisUpdate) {
		return r.number.Cmp(other.number) < 0
	}
	return r.thisUpdate.Before(other.thisUpdate)
}
