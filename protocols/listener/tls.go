package listener

import (
	"context"
	"crypto/tls"
	"crypto/x509"
	"fmt"
	"net"
	"runtime"
	"sync/atomic"
)

// Values of TLSOptions.ClientAuth and TLSOptions.PeerName.
const (
	ClientAuthOff     = "off"     // clients are not asked for certificates
	ClientAuthRequest = "request" // a certificate is optional but must be valid
	ClientAuthRequire = "require" // a valid certificate is required

	PeerNameCN     = "cn"      // common name of the subject
	PeerNameSANDNS = "san_dns" // first DNS name of the alternative names
	PeerNameDN     = "dn"      // the whole subject, as in RFC 2253
)

// TLSOptions configures TLS. Empty strings mean ClientAuthOff and PeerNameCN.
type TLSOptions struct {
	ClientAuth string
	PeerName   string
	MinVersion uint16      // of package crypto/tls; 0 = 1.2
	Handshakes *Handshakes // nil = no limit
}

// TLS encrypts connections with the certificate that is current when each is accepted. It
// is safe for concurrent use.
type TLS struct {
	certificates *Certificates
	opt          TLSOptions
	outer        *tls.Config // keeps the session tickets' keys
	cachedConfig atomic.Pointer[cachedConfig]
}

// cachedConfig is the tls.Config built for one generation of certificates.
type cachedConfig struct {
	from   *certSet
	config *tls.Config
}

// NewTLS returns a TLS that uses the certificates in c. It fails if client certificates
// are requested and c has no client CA.
func NewTLS(c *Certificates, opt TLSOptions) (*TLS, error) {
	if opt.MinVersion == 0 {
		opt.MinVersion = tls.VersionTLS12
	}
	t := &TLS{certificates: c, opt: opt}
	if t.requestsClientCert() && c.current.Load().clients == nil {
		return nil, fmt.Errorf("verifying client certificates requires tls.client_ca")
	}
	t.outer = &tls.Config{GetConfigForClient: t.configFor, MinVersion: opt.MinVersion, SessionTicketsDisabled: t.requestsClientCert()}
	return t, nil
}

func (t *TLS) requestsClientCert() bool {
	return t.opt.ClientAuth != "" && t.opt.ClientAuth != ClientAuthOff
}

// configFor is called after the ClientHello is read and before any expensive computation.
func (t *TLS) configFor(hello *tls.ClientHelloInfo) (*tls.Config, error) {
	if s, ok := hello.Conn.(*tlsSocket); ok {
		if err := s.begin(hello.Context()); err != nil {
			return nil, err
		}
	}
	m := t.certificates.current.Load()
	if d := t.cachedConfig.Load(); d != nil && d.from == m {
		return d.config, nil
	}
	d := &cachedConfig{from: m, config: &tls.Config{
		Certificates: []tls.Certificate{m.pair}, MinVersion: t.opt.MinVersion,
		DynamicRecordSizingDisabled: true, // records are batched into one write anyway
		// A session ticket would stay valid after the CA that verified the client is
		// removed.
		SessionTicketsDisabled: t.requestsClientCert(),
	}}
	switch t.opt.ClientAuth {
	case ClientAuthRequest:
		d.config.ClientAuth, d.config.ClientCAs = tls.VerifyClientCertIfGiven, m.clients
	case ClientAuthRequire:
		d.config.ClientAuth, d.config.ClientCAs = tls.RequireAndVerifyClientCert, m.clients
	}
	t.cachedConfig.Store(d)
	return d.config, nil
}

// handshake runs the TLS handshake on c, within c's deadline.
func (t *TLS) handshake(c *conn) (net.Conn, error) {
	s := newTLSSocket(c, t.opt.Handshakes)
	inner := tls.Server(s, t.outer)
	ctx, cancel := context.WithTimeout(context.Background(), c.opt.HandshakeTimeout)
	defer cancel()
	err := inner.HandshakeContext(ctx)
	s.finish()
	if err != nil {
		return nil, err
	}
	c.secure = true
	state := inner.ConnectionState()
	c.tls = TLSInfo{Version: tls.VersionName(state.Version), Cipher: tls.CipherSuiteName(state.CipherSuite)}
	if chains := state.VerifiedChains; len(chains) > 0 && len(chains[0]) > 0 {
		c.tls.PeerSubject, c.tls.PeerIssuer = chains[0][0].Subject.String(), chains[0][0].Issuer.String()
		c.user = t.peerName(chains[0][0])
	}
	return &tlsConn{Conn: inner, wire: s}, nil
}

func (t *TLS) peerName(cert *x509.Certificate) string {
	switch t.opt.PeerName {
	case PeerNameSANDNS:
		if len(cert.DNSNames) > 0 {
			return cert.DNSNames[0]
		}
		return ""
	case PeerNameDN:
		return cert.Subject.String()
	default:
		return cert.Subject.CommonName
	}
}

// Handshakes limits the TLS handshakes that use CPU at the same time, so that a connection
// storm does not starve established clients. Handshakes waiting for the client do not
// count. It is safe for concurrent use.
type Handshakes struct{ slots chan struct{} }

// NewHandshakes returns a bound of n; 0 is half of the processors, at least one.
func NewHandshakes(n int) *Handshakes {
	if n <= 0 {
		n = max(runtime.GOMAXPROCS(0)/2, 1)
	}
	return &Handshakes{slots: make(chan struct{}, n)}
}
