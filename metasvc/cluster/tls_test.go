package cluster

import (
	"bytes"
	"cmp"
	"crypto/ecdsa"
	"crypto/elliptic"
	"crypto/rand"
	"crypto/tls"
	"crypto/x509"
	"crypto/x509/pkix"
	"encoding/pem"
	"errors"
	"math/big"
	"net"
	"os"
	"path/filepath"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/rs/zerolog"

	"github.com/trivium-mq/trivium/storage/raftgroup/transport"
)

// testAuthority is a CA that signs node certificates.
type testAuthority struct {
	t    *testing.T
	dir  string
	cert *x509.Certificate
	key  *ecdsa.PrivateKey
	life time.Duration // validity of signed certificates; 0 means one hour
}

func newAuthority(t *testing.T) *testAuthority {
	t.Helper()
	a := &testAuthority{t: t, dir: t.TempDir()}
	a.key = a.newKey()
	der := a.sign(&x509.Certificate{
		Subject:               pkix.Name{CommonName: "ca"},
		IsCA:                  true,
		BasicConstraintsValid: true,
		KeyUsage:              x509.KeyUsageCertSign,
	}, a.key)

	a.write("ca.pem", "CERTIFICATE", der)
	a.cert, _ = x509.ParseCertificate(der)
	return a
}

func (a *testAuthority) newKey() *ecdsa.PrivateKey {
	key, err := ecdsa.GenerateKey(elliptic.P256(), rand.Reader)
	if err != nil {
		a.t.Fatal(err)
	}
	return key
}

func (a *testAuthority) sign(c *x509.Certificate, key *ecdsa.PrivateKey) []byte {
	c.SerialNumber = big.NewInt(time.Now().UnixNano())
	c.NotBefore = time.Now().Add(-time.Hour)
	c.NotAfter = time.Now().Add(cmp.Or(a.life, time.Hour))
	parent := a.cert
	if parent == nil {
		parent = c
	}
	der, err := x509.CreateCertificate(rand.Reader, c, parent, &key.PublicKey, a.key)
	if err != nil {
		a.t.Fatal(err)
	}
	return der
}

func (a *testAuthority) write(name, kind string, der []byte) string {
	file := filepath.Join(a.dir, name)
	if err := os.WriteFile(file, pem.EncodeToMemory(&pem.Block{Type: kind, Bytes: der}), 0o600); err != nil {
		a.t.Fatal(err)
	}
	return file
}

// node writes a certificate and key for the given node ID.
func (a *testAuthority) node(id string) *TLS {
	key := a.newKey()
	der := a.sign(&x509.Certificate{
		Subject:     pkix.Name{CommonName: "x"},
		DNSNames:    []string{CertificateName(id)},
		ExtKeyUsage: []x509.ExtKeyUsage{x509.ExtKeyUsageServerAuth, x509.ExtKeyUsageClientAuth},
	}, key)

	raw, err := x509.MarshalPKCS8PrivateKey(key)
	if err != nil {
		a.t.Fatal(err)
	}
	return &TLS{
		CA:   filepath.Join(a.dir, "ca.pem"),
		Cert: a.write(id+".pem", "CERTIFICATE", der),
		Key:  a.write(id+"-key.pem", "PRIVATE KEY", raw),
	}
}

func (a *testAuthority) change(c *Config) { c.TLS = a.node(c.Identity.Node) }

// TestInvalidPeerCertificatesAreRejected checks that a connection fails in both
// directions if the peer has no certificate from the cluster's CA or presents another
// node's certificate.
func TestInvalidPeerCertificatesAreRejected(t *testing.T) {
	ours, theirs := newAuthority(t), newAuthority(t)
	a := startNode(t, "1", ours.change)

	reach := func(from, to *Manager) error {
		c, _, err := from.mux.Dial(t.Context(), to.Self().Address, transport.Hello{
			Kind: transport.KindBroker,
			To:   to.Self().Raft,
		})
		if err == nil {
			_ = c.Close()
		}
		return err
	}

	if err := reach(startNode(t, "2", ours.change), a); err != nil {
		t.Fatal(err)
	}
	foreign, plain := startNode(t, "2", theirs.change), startNode(t, "2", nil)
	for name, b := range map[string]*Manager{"from another CA": foreign, "without": plain} {
		if reach(a, b) == nil || reach(b, a) == nil {
			t.Errorf("peer certificate (%s): connection succeeded, want it rejected", name)
		}
	}

	if err := reach(plain, a); err == nil ||
		!strings.Contains(err.Error(), a.Self().Address+": connection closed without an answer; the peer may require TLS") {
		t.Errorf("plaintext dial to a TLS node: got %v, want a hint that the peer uses TLS", err)
	}
	if err := reach(foreign, a); err == nil || !strings.Contains(err.Error(), "TLS with "+a.Self().Address) {
		t.Errorf("dial with a certificate from another CA: got %v, want a TLS error", err)
	}

	// The impostor has the certificate of node 3 but claims to be node 2.
	impostor := startNode(t, "3", ours.change)
	impostor.updateSelf(func(i *Identity) { i.Node = "2" })
	for _, err := range []error{reach(impostor, a), reach(a, impostor)} {
		if r, ok := errors.AsType[*Refusal](err); !ok || r.Code != transport.CodeCertificate {
			t.Errorf("connection with an impostor: got %v, want CodeCertificate", err)
		}
	}

	if err := theirs.node("2").Check("3"); err == nil {
		t.Error("Check accepted another node's certificate")
	}

	mixed := ours.node("2")
	mixed.CA = filepath.Join(theirs.dir, "ca.pem")
	if err := mixed.Check("2"); err == nil {
		t.Error("Check accepted a certificate from another CA")
	}
}

// TestCertificateReload checks that renewed certificates take effect without a restart
// and that a certificate that does not match its key is ignored.
func TestCertificateReload(t *testing.T) {
	ours := newAuthority(t)
	k, err := openKeys(*ours.node("1"), "1")
	if err != nil {
		t.Fatal(err)
	}

	old, _ := k.current()
	ours.node("1")
	k.read = time.Time{}
	renewed, _ := k.current()
	if renewed == old {
		t.Error("the renewed certificate was not loaded")
	}

	ours.write("1.pem", "CERTIFICATE", ours.cert.Raw)
	k.read = time.Time{}
	if now, _ := k.current(); now != renewed {
		t.Error("a certificate that does not match its key was loaded")
	}
}

// TestCertificateReloadRejectsInvalidFiles checks that a reload logs and ignores files
// that would be rejected at startup.
func TestCertificateReloadRejectsInvalidFiles(t *testing.T) {
	ours, theirs := newAuthority(t), newAuthority(t)
	k, err := openKeys(*ours.node("1"), "1")
	if err != nil {
		t.Fatal(err)
	}

	var log bytes.Buffer
	k.log = zerolog.New(&log)
	good, _ := k.current()
	files := k.files
	ours.life = -time.Minute
	expired := *ours.node("2")
	ours.life = 0
	for name, files := range map[string]TLS{
		"expired":    expired,
		"wrong node": *ours.node("3"),
		"wrong CA":   {CA: files.CA, Cert: theirs.node("1").Cert, Key: filepath.Join(theirs.dir, "1-key.pem")},
	} {
		k.files = files
		k.read = time.Time{}
		k.lastError = time.Time{}
		if name == "expired" {
			k.node = "2"
		}
		log.Reset()

		if now, _ := k.current(); now != good {
			t.Errorf("%s: the invalid certificate was loaded", name)
		}
		if !strings.Contains(log.String(), "failed to reload") {
			t.Errorf("%s: log = %q, want a report of the invalid certificate", name, &log)
		}
		k.node = "1"
	}

	k.files, k.read = files, time.Time{}
	ours.node("1")
	if now, _ := k.current(); now == good {
		t.Error("a valid certificate was not loaded after a failed reload")
	}
}

// TestCertificateExpiryIsLogged checks that a certificate near expiry logs one warning
// per day, that an expired one logs an error, and that renewal resets the warning.
func TestCertificateExpiryIsLogged(t *testing.T) {
	ours := newAuthority(t)
	ours.life = expiryWarning + time.Hour
	k, err := openKeys(*ours.node("1"), "1")
	if err != nil {
		t.Fatal(err)
	}
	var log bytes.Buffer
	k.log = zerolog.New(&log)
	n := &Manager{keys: k}
	until, ok := n.CertificateExpiry()

	if left := time.Until(until); !ok || left > ours.life || left < ours.life-time.Minute {
		t.Errorf("CertificateExpiry() = %v, %v; want the certificate's NotAfter, true", until, ok)
	}

	for _, tc := range []struct {
		before time.Duration
		text   string
	}{
		{expiryWarning + time.Minute, ""},
		{expiryWarning - time.Minute, `"level":"warn"`},
		{expiryWarning - time.Hour, ""},
		{expiryWarning - 25*time.Hour, `"level":"warn"`},
		{-time.Minute, `"level":"error"`},
		{expiryWarning + time.Minute, ""},
		{time.Hour, `"level":"warn"`},
	} {
		log.Reset()
		k.warn(until.Add(-tc.before))
		if got := log.String(); (got == "") != (tc.text == "") || !strings.Contains(got, tc.text) {
			t.Errorf("unexpected log output %v before expiry: %q", tc.before, got)
		}
	}
}

// TestHandshakeLimiter checks that handshakes blocked on a peer hold no limiter slot and
// that all slots are eventually released.
func TestHandshakeLimiter(t *testing.T) {
	ours := newAuthority(t)
	a, b := startNode(t, "1", ours.change), startNode(t, "2", ours.change)

	for _, begin := range [][]byte{nil, {22}, {22, 3, 1, 1, 0, 1}, []byte("GET / HTTP/1.1\r\n\r\n")} {
		c, err := net.Dial("tcp", b.Self().Address)
		if err != nil {
			t.Fatal(err)
		}
		defer c.Close()
		if _, err := c.Write(begin); err != nil {
			t.Fatal(err)
		}
	}

	half, err := net.Dial("tcp", b.Self().Address)
	if err != nil {
		t.Fatal(err)
	}
	defer half.Close()
	var work sync.WaitGroup
	for range 40 {
		work.Go(func() {
			c, _, err := a.mux.Dial(t.Context(), b.Self().Address, transport.Hello{Kind: transport.KindRPC})
			if err != nil {
				t.Error(err)
				return
			}
			_ = c.Close()
		})
	}

	stranger := tls.Client(half, &tls.Config{InsecureSkipVerify: true})
	if err := stranger.Handshake(); err == nil { // TLS 1.3 reports the rejection on the first read
		_, err = stranger.Read(make([]byte, 1))
		if err == nil {
			t.Error("a client without a certificate was accepted")
		}
	}

	work.Wait()
	for name, slots := range map[string]handshakeLimiter{
		"the dialing node":   a.keys.outgoing,
		"the accepting node": b.keys.incoming,
	} {
		until(t, name+" releases all handshake slots", func() bool { return len(slots) == 0 })
	}
}

// TestHandshakeReleasesSlotOnClose checks that a slot is released whether it was
// acquired before or after Close.
func TestHandshakeReleasesSlotOnClose(t *testing.T) {
	slots := make(handshakeLimiter, 1)
	here, there := net.Pipe()
	defer there.Close()
	c := &handshakeConn{Conn: here, slots: slots}
	c.acquire()
	c.release()
	c.release()
	c.acquire()

	if err := c.Close(); err != nil || len(slots) != 0 {
		t.Errorf("Close() = %v with %d slots held, want nil and 0", err, len(slots))
	}

	c.acquire() // as if it had been waiting for a slot during Close
	if len(slots) != 0 {
		t.Error("a slot is held after Close")
	}
}
