package harness

import (
	"crypto/ecdsa"
	"crypto/elliptic"
	"crypto/rand"
	"crypto/tls"
	"crypto/x509"
	"crypto/x509/pkix"
	"math/big"
	"time"
)

// Intermediate creates a CA that a has signed.
func (a *Authority) Intermediate(name string) *Authority {
	a.t.Helper()
	key, err := ecdsa.GenerateKey(elliptic.P256(), rand.Reader)
	Must(a.t, err)
	sub := &Authority{t: a.t, dir: a.t.TempDir(), key: key}
	sub.cert = a.sign(&x509.Certificate{
		Subject:               pkix.Name{CommonName: name},
		IsCA:                  true,
		BasicConstraintsValid: true,
		KeyUsage:              x509.KeyUsageCertSign | x509.KeyUsageCRLSign,
	}, key)
	sub.CA = sub.write("ca.pem", "CERTIFICATE", sub.cert.Raw)
	return sub
}

// Certificate returns the CA's own certificate.
func (a *Authority) Certificate() *x509.Certificate { return a.cert }

// Client issues a client certificate, whose chain includes the certificate of a. A zero expiry selects a time far in
// the future.
func (a *Authority) Client(subject pkix.Name, expiry time.Time) tls.Certificate {
	a.t.Helper()
	key, err := ecdsa.GenerateKey(elliptic.P256(), rand.Reader)
	Must(a.t, err)
	leaf := a.sign(&x509.Certificate{
		Subject:     subject,
		NotAfter:    expiry,
		ExtKeyUsage: []x509.ExtKeyUsage{x509.ExtKeyUsageClientAuth},
	}, key)
	return tls.Certificate{Certificate: [][]byte{leaf.Raw, a.cert.Raw}, PrivateKey: key, Leaf: leaf}
}

// RevocationList returns a DER list that is newer than the previous one and lasts until nextUpdate.
func (a *Authority) RevocationList(nextUpdate time.Time, revoked ...*x509.Certificate) []byte {
	a.t.Helper()
	list := &x509.RevocationList{Number: big.NewInt(a.next.Add(1)), ThisUpdate: a.cert.NotBefore, NextUpdate: nextUpdate}
	for _, c := range revoked {
		list.RevokedCertificateEntries = append(list.RevokedCertificateEntries, x509.RevocationListEntry{
			SerialNumber:   c.SerialNumber,
			RevocationTime: time.Now(),
		})
	}
	der, err := x509.CreateRevocationList(rand.Reader, list, a.cert, a.key)
	Must(a.t, err)
	return der
}

// Revoke replaces the CA's PEM revocation list with a list of the given certificates, and returns the file's path.
func (a *Authority) Revoke(revoked ...*x509.Certificate) (path string) {
	a.t.Helper()
	return a.write("crl.pem", "X509 CRL", a.RevocationList(time.Now().Add(validity), revoked...))
}
