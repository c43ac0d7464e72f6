package listener

import (
	"crypto/tls"
	"crypto/x509"
	"errors"
	"fmt"
	"io"
	"net"
	"runtime"
	"slices"
	"sync/atomic"
	"time"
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
	ClientAuth   string
	PeerName     string
	Clients      *ClientCertificates // required unless ClientAuth is off
	Protocol     string              // for Rejection
	MinVersion   uint16              // of package crypto/tls; 0 = 1.2
	CipherSuites []uint16            // for TLS 1.2; nil = the default of package crypto/tls
	Handshakes   *Handshakes         // nil = no limit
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
	from    *certSet
	clients *x509.CertPool
	config  *tls.Config
}

// NewTLS returns a TLS that uses the certificates in c. It fails if client certificates
// are requested without TLSOptions.Clients.
func NewTLS(c *Certificates, opt TLSOptions) (*TLS, error) {
	if opt.MinVersion == 0 {
		opt.MinVersion = tls.VersionTLS12
	}
	t := &TLS{certificates: c, opt: opt}
	if t.requestsClientCert() && opt.Clients == nil {
		return nil, errors.New("verifying client certificates requires a CA")
	}
	t.outer = &tls.Config{
		GetConfigForClient:     t.configFor,
		MinVersion:             opt.MinVersion,
		SessionTicketsDisabled: t.requestsClientCert(),
	}
	return t, nil
}

func (t *TLS) requestsClientCert() bool {
	return t.opt.ClientAuth != "" && t.opt.ClientAuth != ClientAuthOff
}

// configFor is called after the ClientHello is read and before any expensive computation.
func (t *TLS) configFor(hello *tls.ClientHelloInfo) (*tls.Config, error) {
	if s, ok := hello.Conn.(*tlsSocket); ok {
		if err := s.begin(); err != nil {
			return nil, err
		}
	}

	m := t.certificates.current.Load()
	var clients *x509.CertPool
	if t.requestsClientCert() {
		clients = t.opt.Clients.authorities.Pool()
	}
	if d := t.cachedConfig.Load(); d != nil && d.from == m && d.clients == clients {
		return d.config, nil
	}

	d := &cachedConfig{
		from:    m,
		clients: clients,
		config: &tls.Config{
			Certificates:                []tls.Certificate{m.pair},
			MinVersion:                  t.opt.MinVersion,
			CipherSuites:                t.opt.CipherSuites,
			DynamicRecordSizingDisabled: true, // records are batched into one write anyway
			// A session ticket would stay valid after the client's certificate is revoked or its
			// CA is removed.
			SessionTicketsDisabled: t.requestsClientCert(),
			VerifyConnection:       t.verify,
		},
	}

	switch t.opt.ClientAuth {
	case ClientAuthRequest:
		d.config.ClientAuth, d.config.ClientCAs = tls.VerifyClientCertIfGiven, clients
	case ClientAuthRequire:
		d.config.ClientAuth, d.config.ClientCAs = tls.RequireAndVerifyClientCert, clients
	}
	t.cachedConfig.Store(d)
	return d.config, nil
}

// verify fails the handshake of a client whose certificate is revoked.
func (t *TLS) verify(state tls.ConnectionState) error {
	if len(state.VerifiedChains) == 0 {
		return nil
	}
	if _, err := t.opt.Clients.authorities.Check(state.VerifiedChains); err != nil {
		return &tls.CertificateVerificationError{UnverifiedCertificates: state.PeerCertificates, Err: err}
	}
	return nil
}

// handshake runs the TLS handshake on c, whose deadline is given.
func (t *TLS) handshake(c *conn, deadline time.Time) (net.Conn, error) {
	s := newTLSSocket(c, t.opt.Handshakes)
	s.deadline = deadline
	inner := tls.Server(s, t.outer)

	err := inner.Handshake()
	s.finish()
	if bad, ok := errors.AsType[*tls.CertificateVerificationError](err); ok && len(bad.UnverifiedCertificates) > 0 {
		t.opt.Clients.onRejection(Rejection{
			Protocol:    t.opt.Protocol,
			Remote:      c.RemoteAddr(),
			Certificate: bad.UnverifiedCertificates[0],
			Err:         bad.Err,
		})
	}
	if bad, ok := errors.AsType[tls.RecordHeaderError](err); ok && bad.Conn != nil && startsLikeHTTP(bad.RecordHeader) {
		_, _ = io.WriteString(c, tlsRequiredResponse) // the connection is closed in any case
	}
	if err != nil {
		return nil, err
	}

	c.secure = true
	state := inner.ConnectionState()
	c.serverName = state.ServerName
	c.tls = TLSInfo{Version: tls.VersionName(state.Version), Cipher: tls.CipherSuiteName(state.CipherSuite)}
	if chains := state.VerifiedChains; len(chains) > 0 && len(chains[0]) > 0 {
		c.tls.PeerSubject, c.tls.PeerIssuer = distinguishedName(chains[0][0].RawSubject), distinguishedName(chains[0][0].RawIssuer)
		c.user = PeerName(chains[0][0], t.opt.PeerName)
		c.chains = chains
	}
	return &tlsConn{Conn: inner, wire: s}, nil
}

// tlsRequiredResponse answers an HTTP request without TLS. Its body has the form of the HTTP API's errors.
const tlsRequiredResponse = "HTTP/1.0 400 Bad Request\r\nContent-Type: application/json\r\n\r\n" +
	`{"error":"tls_required","reason":"this port uses TLS, but the request did not; use https:// or wss:// in the URL"}` + "\n"

// startsLikeHTTP reports whether the first bytes of a connection are those of an HTTP request.
func startsLikeHTTP(first [5]byte) bool {
	switch string(first[:]) {
	case "GET /", "HEAD ", "POST ", "PUT /", "DELET", "OPTIO":
		return true
	}
	return false
}

// CipherSuites returns the IDs of cipher suites, given their IANA names. It also accepts those that
// package crypto/tls does not enable by default.
func CipherSuites(names []string) (ids []uint16, err error) {
	all := append(tls.CipherSuites(), tls.InsecureCipherSuites()...)
	for _, name := range names {
		i := slices.IndexFunc(all, func(s *tls.CipherSuite) bool { return s.Name == name })
		if i < 0 {
			return nil, fmt.Errorf("unknown cipher suite %q; use a name such as TLS_RSA_WITH_AES_128_CBC_SHA", name)
		}
		ids = append(ids, all[i].ID)
	}
	return ids, nil
}

// PeerName returns the user name in a certificate. field is a value of TLSOptions.PeerName.
func PeerName(cert *x509.Certificate, field string) string {
	switch field {
	case PeerNameSANDNS:
		if len(cert.DNSNames) > 0 {
			return cert.DNSNames[0]
		}
		return ""
	case PeerNameDN:
		return distinguishedName(cert.RawSubject)
	default:
		return cert.Subject.CommonName
	}
}

// Handshakes limits the TLS handshakes that use CPU at the same time, so that a connection
// storm does not starve established clients. Handshakes waiting for the client do not
// count. It is safe for concurrent use.
type Handshakes struct{ slots chan struct{} }

// NewHandshakes returns a limit of n concurrent handshakes. 0 means half of the processors, but at least one.
func NewHandshakes(n int) *Handshakes {
	if n <= 0 {
		n = max(runtime.GOMAXPROCS(0)/2, 1)
	}
	return &Handshakes{slots: make(chan struct{}, n)}
}
