package request

import (
	"context"
	"net"
	"net/http"

	"github.com/trivium-mq/trivium/protocols/listener"
)

type remoteKey struct{}

type connKey struct{}

// ConnContext is the ConnContext of the HTTP server. It lets a request find its connection and its client's address.
func ConnContext(ctx context.Context, c net.Conn) context.Context {
	return context.WithValue(context.WithValue(ctx, remoteKey{}, c.RemoteAddr()), connKey{}, c)
}

// RemoteOf returns the address of a request's client.
func RemoteOf(r *http.Request) net.Addr {
	addr, _ := r.Context().Value(remoteKey{}).(net.Addr)
	return addr
}

// WithForwarding makes RemoteOf return the client that a trusted proxy names.
func WithForwarding(next http.Handler, f listener.Forwarding) http.Handler {
	return http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		peer := RemoteOf(r)
		if client := f.Client(peer, r.Header); client != peer {
			r = r.WithContext(context.WithValue(r.Context(), remoteKey{}, client))
		}
		next.ServeHTTP(w, r)
	})
}
