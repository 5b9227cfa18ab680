// Vectors as the index types store them: little-endian numbers without a header.

interface Codec {
  bytes: number;
  read: (view: DataView, at: number) => number;
  write: (view: DataView, at: number, value: number) => void;
}

const scratch = new DataView(new ArrayBuffer(4));

function fromHalf(bits: number): number {
  const [exponent, fraction] = [(bits >> 10) & 31, bits & 1023];
  const size = exponent === 31 ? NaN : exponent ? (1024 + fraction) * 2 ** (exponent - 25) : fraction * 2 ** -24;
  return bits >> 15 ? -size : size;
}

function toHalf(value: number): number {
  const size = Math.min(Math.abs(value), 65504);
  const exponent = Math.max(-14, Math.floor(Math.log2(size)));
  // A fraction that rounds up to 2,048 carries into the exponent, as it should.
  return (value < 0 ? 0x8000 : 0) | (((exponent + 14) << 10) + Math.round(size * 2 ** (10 - exponent)));
}

const CODECS: Record<string, Codec> = {
  FLOAT32: { bytes: 4, read: (view, at) => view.getFloat32(at, true), write: (view, at, value) => view.setFloat32(at, value, true) },
  FLOAT64: { bytes: 8, read: (view, at) => view.getFloat64(at, true), write: (view, at, value) => view.setFloat64(at, value, true) },
  FLOAT16: {
    bytes: 2,
    read: (view, at) => fromHalf(view.getUint16(at, true)),
    write: (view, at, value) => view.setUint16(at, toHalf(value), true),
  },
  BFLOAT16: {
    bytes: 2,
    read(view, at) {
      scratch.setUint32(0, view.getUint16(at, true) << 16);
      return scratch.getFloat32(0);
    },
    write(view, at, value) {
      scratch.setFloat32(0, value);
      view.setUint16(at, scratch.getUint16(0), true);
    },
  },
  INT8: { bytes: 1, read: (view, at) => view.getInt8(at), write: (view, at, value) => view.setInt8(at, value) },
  UINT8: { bytes: 1, read: (view, at) => view.getUint8(at), write: (view, at, value) => view.setUint8(at, value) },
};

/** Decodes a vector. The result is empty if the byte length is not a multiple of the element size. */
export function readVector(type: string, data: Uint8Array): Float32Array {
  const codec = CODECS[type];
  if (!codec || data.length % codec.bytes) return new Float32Array();
  const view = new DataView(data.buffer, data.byteOffset, data.length);
  const vector = new Float32Array(data.length / codec.bytes);
  for (let i = 0; i < vector.length; i++) vector[i] = codec.read(view, i * codec.bytes);
  return vector;
}

export function writeVector(type: string, vector: Float32Array): Uint8Array {
  const codec = CODECS[type];
  if (!codec) throw new Error(`The console does not know vectors of the type ${type}.`);
  const view = new DataView(new ArrayBuffer(vector.length * codec.bytes));
  vector.forEach((value, i) => codec.write(view, i * codec.bytes, value));
  return new Uint8Array(view.buffer);
}

export function distance(a: ArrayLike<number>, b: ArrayLike<number>): number {
  let sum = 0;
  for (let i = 0; i < a.length; i++) {
    const difference = (a[i] as number) - (b[i] as number);
    sum += difference * difference;
  }
  return Math.sqrt(sum);
}

export function toUnitLength(vector: Float32Array): Float32Array {
  const length = Math.sqrt(vector.reduce((sum, value) => sum + value * value, 0)) || 1;
  return vector.map((value) => value / length);
}
