// Package stride predicts where a descriptor writes next, so that one request for a range lease
// serves many writes. A prediction is only a hint: the master grants those of its bytes that are free.
//
// A Predictor has no lock and never blocks.
package stride
