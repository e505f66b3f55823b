// @ts-check
// Draws small previews of photos, without letting a partner's file run or exhaust the memory.
//
// The bytes are always labelled as JPEG. A browser then tries only its decoders for raster images,
// and never reads them as SVG or HTML. Only the resulting pixels enter the page, on a canvas.

import { el } from "../dom.js";

/** @import { Attachment } from "./types.js" */

const PHOTO_NAME = /\.(jpe?g|png|webp|gif|avif)$/i;
/** These limits leave room for a 64-megapixel phone. A larger one can still be downloaded. */
const PHOTO_BYTES_MAX = 32 << 20;
const PHOTO_PIXELS_MAX = 1 << 26;
/** Twice the size on the page, for dense screens. */
const SIDE_PIXELS = 288;

/** Photos load one at a time, which bounds the memory and leaves connections for other work. */
let queue = Promise.resolve();

/** @param {HTMLCanvasElement} canvas @param {Blob} file */
async function draw(canvas, file) {
  if (file.size > PHOTO_BYTES_MAX) throw new Error("the photo has too many bytes");

  // Loading reads only the image's header. Its pixels are decoded when it is drawn.
  const image = new Image();
  await new Promise((resolve, reject) => {
    const reader = new FileReader();
    reader.onload = () => (image.src = String(reader.result));
    image.onload = resolve;
    reader.onerror = image.onerror = reject;
    reader.readAsDataURL(new Blob([file], { type: "image/jpeg" }));
  });
  const { width, height } = image;
  if (width * height > PHOTO_PIXELS_MAX) throw new Error("the photo has too many pixels");

  const scale = SIDE_PIXELS / Math.max(width, height);
  canvas.width = width * scale;
  canvas.height = height * scale;
  canvas.getContext("2d")?.drawImage(image, 0, 0, canvas.width, canvas.height);
}

/**
 * Returns a preview that loads when it comes near the screen, and disappears if it cannot be drawn.
 * @param {Attachment} document @param {() => Promise<Blob>} read
 */
export function thumbnail({ name, size }, read) {
  if (!PHOTO_NAME.test(name) || Number(size) > PHOTO_BYTES_MAX) return null;

  const canvas = el("canvas", { width: "0", "aria-hidden": "true" });
  const load = async () => draw(canvas, await read());
  const observer = new IntersectionObserver(
    (entries) => {
      if (!entries.some((entry) => entry.isIntersecting)) return;
      observer.disconnect();
      queue = queue.then(load).catch(() => canvas.remove());
    },
    { rootMargin: "100%" },
  );
  observer.observe(canvas);
  return canvas;
}
