package harness

import (
	"crypto/ecdsa"
	"crypto/elliptic"
	"crypto/rand"
	"crypto/tls"
	"crypto/x509"
	"crypto/x509/pkix"
	"encoding/pem"
	"math/big"
	"net"
	"os"
	"path/filepath"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	"github.com/trivium-mq/trivium/integration/support/ports"
)

// Authority is a certificate authority that writes its files to a temporary directory.
type Authority struct {
	CA string // path of the CA certificate, PEM

	t    testing.TB
	dir  string
	cert *x509.Certificate
	key  *ecdsa.PrivateKey
	next atomic.Int64
}

// NewAuthority creates a self-signed CA.
func NewAuthority(t testing.TB) *Authority {
	t.Helper()
	key, err := ecdsa.GenerateKey(elliptic.P256(), rand.Reader)
	Must(t, err)
	a := &Authority{t: t, dir: t.TempDir(), key: key}
	a.cert = a.sign(&x509.Certificate{
		Subject:               pkix.Name{CommonName: "test authority"},
		IsCA:                  true,
		BasicConstraintsValid: true,
		KeyUsage:              x509.KeyUsageCertSign | x509.KeyUsageCRLSign,
	}, key)
	a.CA = a.write("ca.pem", "CERTIFICATE", a.cert.Raw)
	return a
}

// validity extends into both the past and the future. It exceeds any test duration,
// injected clock step and the broker's expiry warning period.
const validity = 30 * 24 * time.Hour

func (a *Authority) sign(template *x509.Certificate, key *ecdsa.PrivateKey) *x509.Certificate {
	a.t.Helper()
	template.SerialNumber = big.NewInt(a.next.Add(1))
	template.NotBefore = time.Now().Add(-validity)
	if template.NotAfter.IsZero() {
		template.NotAfter = time.Now().Add(validity)
	}
	parent := a.cert
	if parent == nil {
		parent = template
	}
	der, err := x509.CreateCertificate(rand.Reader, template, parent, key.Public(), a.key)
	Must(a.t, err)
	cert, err := x509.ParseCertificate(der)
	Must(a.t, err)
	return cert
}

// write replaces a PEM file atomically.
func (a *Authority) write(name, kind string, der []byte) string {
	a.t.Helper()
	path := filepath.Join(a.dir, name)
	Must(a.t, os.WriteFile(path+".new", pem.EncodeToMemory(&pem.Block{Type: kind, Bytes: der}), 0o600))
	Must(a.t, os.Rename(path+".new", path))
	return path
}

func (a *Authority) issue(file string, template *x509.Certificate) (cert, key string) {
	a.t.Helper()
	private, err := ecdsa.GenerateKey(elliptic.P256(), rand.Reader)
	Must(a.t, err)
	der, err := x509.MarshalPKCS8PrivateKey(private)
	Must(a.t, err)
	public := a.sign(template, private)
	return a.write(file+".pem", "CERTIFICATE", public.Raw), a.write(file+".key", "PRIVATE KEY", der)
}

// Server writes a certificate for localhost, 127.0.0.1 and any further hosts with the given common name,
// replacing the previous one.
func (a *Authority) Server(name string, hosts ...string) (cert, key string) {
	a.t.Helper()
	return a.ServerUntil(name, time.Now().Add(validity), hosts...)
}

// ServerUntil writes a server certificate, as Server does, that expires at the given time.
func (a *Authority) ServerUntil(name string, expires time.Time, hosts ...string) (cert, key string) {
	a.t.Helper()
	return a.issue("server", &x509.Certificate{
		NotAfter:    expires,
		Subject:     pkix.Name{CommonName: name},
		DNSNames:    append([]string{"localhost"}, hosts...),
		IPAddresses: []net.IP{net.IPv4(127, 0, 0, 1)},
		ExtKeyUsage: []x509.ExtKeyUsage{x509.ExtKeyUsageServerAuth},
	})
}

// ClientFiles writes a client's certificate with this common name.
func (a *Authority) ClientFiles(name string) (cert, key string) {
	a.t.Helper()
	return a.issue("client-"+name, &x509.Certificate{
		Subject:     pkix.Name{CommonName: name},
		ExtKeyUsage: []x509.ExtKeyUsage{x509.ExtKeyUsageClientAuth},
	})
}

// Node writes a client and server certificate whose common name identifies a cluster
// node.
func (a *Authority) Node(id, host string) (cert, key string) {
	a.t.Helper()
	return a.issue("node-"+id, &x509.Certificate{
		Subject:     pkix.Name{CommonName: "trivium-node-" + id},
		IPAddresses: []net.IP{net.ParseIP(host)},
		KeyUsage:    x509.KeyUsageDigitalSignature,
		ExtKeyUsage: []x509.ExtKeyUsage{x509.ExtKeyUsageServerAuth, x509.ExtKeyUsageClientAuth},
	})
}

// Trust returns a client configuration that trusts the CA and has a client certificate
// for each name.
func (a *Authority) Trust(names ...string) *tls.Config {
	a.t.Helper()
	c := &tls.Config{RootCAs: x509.NewCertPool(), ServerName: "localhost"}
	c.RootCAs.AddCert(a.cert)
	for _, name := range names {
		pair, err := tls.LoadX509KeyPair(a.ClientFiles(name))
		Must(a.t, err)
		c.Certificates = append(c.Certificates, pair)
	}
	return c
}

// Secure holds the addresses of a node's TLS and WebSocket listeners.
type Secure struct{ AMQP, MQTT, Kafka, HTTP, WS, WSS string }

// StartSecure is like Start but also enables the TLS and WebSocket listeners, with a
// certificate from a. If args ask for client certificates and name no CA, those of a log in as local users.
func StartSecure(t testing.TB, a *Authority, args ...string) (*Broker, Secure) {
	t.Helper()
	at, flags := reserveSecure(t)
	line := strings.Join(args, " ")
	usesCA := strings.Contains(line, "-client-auth") || strings.Contains(line, "--client-ca-crl") // a CA without a use gets a warning
	if usesCA && !strings.Contains(line, "--client-ca-file") {
		flags = append(flags, "--client-ca-file", a.CA, "--client-ca-local-users", "*")
	}
	cert, key := a.Server("first")
	return Start(t, append(append(flags, "--tls-cert", cert, "--tls-key", key), args...)...), at
}

// reserveSecure returns free addresses, and the flags that make a node listen at them.
func reserveSecure(t testing.TB) (at Secure, flags []string) {
	t.Helper()
	for name, addr := range map[string]*string{
		"amqp-tls":  &at.AMQP,
		"mqtt-tls":  &at.MQTT,
		"kafka-tls": &at.Kafka,
		"http-tls":  &at.HTTP,
		"mqtt-ws":   &at.WS,
		"mqtt-wss":  &at.WSS,
	} {
		var err error
		*addr, err = ports.Reserve()
		Must(t, err)
		flags = append(flags, "--"+name+"-listen", *addr)
	}
	return at, flags
}
