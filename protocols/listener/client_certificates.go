package listener

import (
	"crypto/x509"
	"maps"
	"net"
	"slices"
	"sync"
	"time"
)

// Authorities decides which client certificates are valid. It must be safe for concurrent use.
type Authorities interface {
	// Pool returns the trusted CAs. The pointer changes whenever a result of Check may have
	// changed other than by the passing of time.
	Pool() *x509.CertPool
	// Check returns until when the verified chains of a client are valid, or why they are not.
	Check(chains [][]*x509.Certificate) (until time.Time, err error)
}

// Rejection describes a client certificate that is not valid.
type Rejection struct {
	Protocol    string // TLSOptions.Protocol
	Remote      net.Addr
	Certificate *x509.Certificate // not necessarily verified
	Open        bool              // the connection was established, and is closed now
	Err         error
}

// ClientCertificates verifies the certificates of clients during the handshake, and afterwards for
// as long as they are connected, however they log in. Listeners may share it. It is safe for
// concurrent use.
type ClientCertificates struct {
	authorities Authorities
	onRejection func(Rejection)

	mu      sync.Mutex
	conns   map[*conn]struct{}
	checked *x509.CertPool // the trusted CAs at the last sweep
	expires time.Time      // no connection expires earlier; zero if there is none
}

// NewClientCertificates returns a verifier. onRejection must not block.
func NewClientCertificates(a Authorities, onRejection func(Rejection)) *ClientCertificates {
	return &ClientCertificates{authorities: a, onRejection: onRejection, conns: make(map[*conn]struct{})}
}

// track adds a connection with verified chains to conns and then checks the chains. With this order, a concurrent
// change of the authorities is seen either by this check or by the next Sweep.
func (cc *ClientCertificates) track(c *conn) error {
	cc.mu.Lock()
	cc.conns[c] = struct{}{}
	c.tracked.Store(true)
	cc.mu.Unlock()
	return cc.check(c)
}

func (cc *ClientCertificates) check(c *conn) error {
	until, err := cc.authorities.Check(c.chains)
	cc.mu.Lock()
	defer cc.mu.Unlock()
	if err == nil && (cc.expires.IsZero() || until.Before(cc.expires)) {
		cc.expires = until
	}
	return err
}

func (cc *ClientCertificates) forget(c *conn) {
	cc.mu.Lock()
	defer cc.mu.Unlock()
	delete(cc.conns, c)
}

// Sweep closes the connections whose certificates are no longer valid. It costs little unless the
// authorities have changed or a certificate has expired.
func (cc *ClientCertificates) Sweep() {
	for _, c := range cc.due() {
		if err := cc.check(c); err != nil {
			_ = c.Close() // the protocol server sees a lost connection
			cc.onRejection(Rejection{
				Protocol:    c.opt.TLS.opt.Protocol,
				Remote:      c.RemoteAddr(),
				Certificate: c.chains[0][0],
				Open:        true,
				Err:         err,
			})
		}
	}
}

// due returns all tracked connections if the authorities have changed or a certificate has expired since the last
// sweep, and nil otherwise.
func (cc *ClientCertificates) due() []*conn {
	cc.mu.Lock()
	defer cc.mu.Unlock()
	pool := cc.authorities.Pool()
	if pool == cc.checked && (cc.expires.IsZero() || time.Now().Before(cc.expires)) {
		return nil
	}
	cc.checked = pool
	cc.expires = time.Time{}
	return slices.Collect(maps.Keys(cc.conns))
}

// PeerChains returns the verified chains of the client's certificate, each with the leaf first, or
// nil. They must not be modified.
func PeerChains(nc net.Conn) [][]*x509.Certificate {
	if c := socketOf(nc); c != nil {
		return c.chains
	}
	return nil
}
