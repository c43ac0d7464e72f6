// Package auth implements password checks, SCRAM and login throttling, and defines the interfaces of external
// authenticators. It does no I/O. Package access decides what an identity may do.
package auth

// The default user, made at the first start unless another administrator is
// named. It is refused from anywhere but the loopback.
const (
	DefaultUser     = "guest"
	DefaultPassword = "guest"
)

// LoopbackOnly reports whether a user may come from the loopback only.
func LoopbackOnly(user string) bool { return user == DefaultUser }
