package flow

// Pool is something limited that users share, such as the places for open transactions or a node's memory.
//
// Once it is scarce, a user may hold only as much as is still free. The largest user is therefore rejected first, and
// each leaves some for the next, however many users there are.
type Pool struct {
	Free int64
	// Reserve is how much must be free for the rule not to apply. If it is 0, the rule always applies.
	Reserve int64
}

// reserveDivisor is the part of a limit that Places reserves for small users.
const reserveDivisor = 8

// Places returns the pool for a limit of which some is free. The rule applies only close to the limit.
func Places(limit, free int64) Pool { return Pool{Free: free, Reserve: max(limit/reserveDivisor, 1)} }

// Scarce reports whether the rule applies.
func (p Pool) Scarce() bool { return p.Reserve == 0 || max(p.Free, 1) < p.Reserve }

// Allows reports whether a user that holds that much may take more. One that holds nothing always may.
func (p Pool) Allows(held int64) bool { return !p.Scarce() || held < max(p.Free, 1) }

// User is an identity at a service. Either may be empty: without authentication, and before the first operation.
type User struct{ Owner, Service string }

// recentRequests counts the requests that a backlog has judged. All counts are halved whenever recentAccepted have been
// accepted, or there are that many users.
type recentRequests struct {
	byUser   map[User]int64
	accepted int64
}

const recentAccepted = 512

func (r *recentRequests) add(u User, accepted bool) {
	if r.byUser == nil {
		r.byUser = map[User]int64{}
	}
	r.byUser[u]++
	if accepted {
		r.accepted++
	}
	if r.accepted < recentAccepted && len(r.byUser) < recentAccepted {
		return
	}
	r.accepted /= 2
	for other, n := range r.byUser { // order does not matter: the entries are independent
		if n < 2 {
			delete(r.byUser, other)
		} else {
			r.byUser[other] = n / 2
		}
	}
}

// isSmall applies the rule to a user's equal part of what the queue has accepted.
func (r *recentRequests) isSmall(u User) bool {
	if len(r.byUser) < 2 {
		return false
	}
	requested := r.byUser[u] + 1
	return Pool{Free: r.accepted/int64(len(r.byUser)) - requested}.Allows(requested)
}
