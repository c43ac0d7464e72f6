package clientca

import (
	"bytes"
	"crypto/x509"
	"errors"
	"fmt"
	"time"
)

// Reasons for which a certificate is refused.
var (
	errRevoked   = errors.New("the certificate is revoked")
	errExpired   = errors.New("the certificate has expired")
	errUntrusted = errors.New("the certificate's CA is not trusted")

	errClusterCA  = errors.New("certificates of the cluster's CA cannot log in")
	errSystemRoot = errors.New("certificates of the system's root CAs cannot log in")
	errAmbiguous  = errors.New("certificates of a CA that is configured twice cannot log in")
)

// trust is an immutable generation of the authorities and their lists. Its maps are keyed by
// keyOf a CA, so a CA certificate that is renewed with the same key keeps its clients.
type trust struct {
	pool    *x509.CertPool
	anchors map[string]*anchor
	lists   map[string][]*revocations
	barred  map[string]error // CAs that grant no identity, and why
}

// anchor is a configured CA certificate.
type anchor struct {
	certificate *x509.Certificate
	authority   *Authority
	parent      *anchor // its issuer, if that is configured too
}

func keyOf(c *x509.Certificate) string { return string(c.RawSubjectPublicKeyInfo) }

func newTrust() *trust {
	return &trust{
		pool:    x509.NewCertPool(),
		anchors: make(map[string]*anchor),
		lists:   make(map[string][]*revocations),
		barred:  make(map[string]error),
	}
}

func (t *trust) addAuthority(a *Authority, certificates []*x509.Certificate) (err error) {
	for _, c := range certificates {
		key := keyOf(c)
		if other, ok := t.anchors[key]; ok && other.authority != a {
			t.barred[key] = errAmbiguous
			err = fmt.Errorf("%s: %s is also a certificate of CA %s", a.File, c.Subject, other.authority.Name)
		}
		if isSystemRoot(c) {
			t.barred[key] = errSystemRoot
		}
		t.anchors[key] = &anchor{certificate: c, authority: a}
		t.pool.AddCert(c)
	}
	return err
}

// isSystemRoot reports whether c is one of the operating system's root certificates.
func isSystemRoot(c *x509.Certificate) bool {
	chains, _ := c.Verify(x509.VerifyOptions{KeyUsages: []x509.ExtKeyUsage{x509.ExtKeyUsageAny}}) // an error leaves none
	for _, chain := range chains {
		if len(chain) == 1 {
			return true
		}
	}
	return false
}

func (t *trust) addLists(lists map[string]*revocations) {
	for issuer, r := range lists {
		t.lists[issuer] = append(t.lists[issuer], r)
	}
}

// linkParents finds the issuers of the anchors. A verified chain ends at the first anchor, but that anchor may itself
// be revoked by its issuer, so check also follows the parents.
func (t *trust) linkParents() {
	for _, a := range t.anchors {
		for _, parent := range t.anchors {
			if parent != a && bytes.Equal(a.certificate.RawIssuer, parent.certificate.RawSubject) &&
				a.certificate.CheckSignatureFrom(parent.certificate) == nil {
				a.parent = parent
			}
		}
	}
}

// anchorOf returns the trusted CA that is closest to the leaf, or nil. A client therefore cannot
// choose an outer CA by the intermediates that it sends.
func (t *trust) anchorOf(chains [][]*x509.Certificate) (closest *anchor) {
	var length int
	for _, chain := range chains {
		if a, ok := t.anchors[string(chain[len(chain)-1].RawSubjectPublicKeyInfo)]; ok &&
			(closest == nil || len(chain) < length) {
			closest = a
			length = len(chain)
		}
	}
	return closest
}

func (t *trust) check(chains [][]*x509.Certificate, now time.Time) (until time.Time, err error) {
	a := t.anchorOf(chains)
	if a == nil {
		return until, errUntrusted
	}

	for _, chain := range chains {
		var expires time.Time
		for i, c := range chain {
			expires = earlier(expires, c.NotAfter)
			if i > 0 && t.revokes(c, chain[i-1]) {
				return until, errRevoked
			}
		}
		if expires.After(until) {
			until = expires
		}
	}

	for range len(t.anchors) { // cross-signed CAs may form a cycle
		if a.parent == nil {
			break
		}
		if t.revokes(a.parent.certificate, a.certificate) {
			return until, errRevoked
		}
		a = a.parent
	}

	if now.After(until) {
		return until, errExpired
	}
	return until, nil
}

func (t *trust) revokes(issuer, c *x509.Certificate) bool {
	for _, r := range t.lists[string(issuer.RawSubjectPublicKeyInfo)] {
		if _, ok := r.serials[serialOf(c.SerialNumber)]; ok {
			return true
		}
	}
	return false
}

// authorityOf returns the authority that may give an identity to a client.
func (t *trust) authorityOf(chains [][]*x509.Certificate) (*Authority, error) {
	if _, err := t.check(chains, time.Now()); err != nil {
		return nil, err
	}

	a := t.anchorOf(chains)
	for _, chain := range chains {
		for _, c := range chain {
			// An intermediate that is configured by itself may be below a barred CA.
			if err := t.barred[string(c.RawSubjectPublicKeyInfo)]; err != nil {
				return nil, err
			}
			if bytes.Equal(c.RawSubjectPublicKeyInfo, a.certificate.RawSubjectPublicKeyInfo) {
				break
			}
		}
	}
	return a.authority, nil
}
