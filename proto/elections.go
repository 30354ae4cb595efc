package proto

import "time"

// ElectionWindow is how long masters remember their elections, and the pauses that cause them.
const ElectionWindow = 15 * time.Minute
